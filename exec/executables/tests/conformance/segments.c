// System V shared memory.

#include "cases.h"
#include <sys/shm.h>

static struct shmid_ds status;

static int attachments(int id) { return shmctl(id, IPC_STAT, &status) ? -1 : status.shm_nattch; }

CASE(keys) {
    key_t key = 0x67000000 | getpid();
    TRY(shmget(key, 100, 0600));
    TRY(shmget(key, 0, IPC_CREAT | 0600));
    int id = MUST(shmget(key, 100, IPC_CREAT | IPC_EXCL | 0600));
    TRY(shmget(key, 100, IPC_CREAT | IPC_EXCL | 0600));
    TRY(shmget(key, 101, 0));
    SHOW(shmget(key, 0, 0) == id);
    SHOW(attachments(id));
    SHOW(status.shm_segsz);
    SHOW(status.shm_perm.mode);
    SHOW(status.shm_perm.uid == getuid() && status.shm_cpid == getpid());
    SHOW(shmctl(id, IPC_RMID, NULL));
    TRY(shmget(key, 0, 0));
    TRY(shmat(id, NULL, 0));
}

CASE(attachments) {
    int id = MUST(shmget(IPC_PRIVATE, 5000, 0600));
    char *memory = (char *)MUST(shmat(id, NULL, 0));
    char *read_only = (char *)MUST(shmat(id, NULL, SHM_RDONLY));
    SHOW(shmctl(id, IPC_RMID, NULL));
    SHOW(reap(CHILD(memory[4999] = 7; SHOW(attachments(id)))));
    SHOW(read_only[4999]);
    SHOW(reap(CHILD(*read_only = 1)));
    TRY(shmat(id, memory, 0));
    SHOW(shmdt(memory + 4096));
    SHOW(shmdt(memory));
    SHOW(reap(CHILD(*memory = 1)));
    SHOW(attachments(id));
    SHOW(shmdt(read_only));
    SHOW(attachments(id));
}

CASE(history_and_permissions) {
    drop_privileges();
    int id = MUST(shmget(IPC_PRIVATE, 100, 0400));
    TRY(shmat(id, NULL, 0));
    attachments(id);
    SHOW(status.shm_atime || status.shm_dtime || status.shm_lpid);
    MUST(shmat(id, NULL, SHM_RDONLY));
    shmctl(id, IPC_RMID, NULL);
    attachments(id);
    SHOW(status.shm_atime >= status.shm_ctime && status.shm_lpid == getpid());
    SHOW(status.shm_dtime);
    pid_t child = CHILD();
    reap(child);
    attachments(id);
    SHOW(status.shm_dtime >= status.shm_atime && status.shm_lpid == child);
}
