/* Usage: slow_disk DELAY_FILE COMMAND...
 *
 * Executes a command in this process, and delays its calls of fsync and fdatasync by one millisecond
 * per byte of DELAY_FILE. It intercepts them with seccomp (Linux 5.5 or later), because a static
 * binary ignores LD_PRELOAD.
 */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <signal.h>
#include <stddef.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef SECCOMP_IOCTL_NOTIF_SET_FLAGS
#define SECCOMP_IOCTL_NOTIF_SET_FLAGS SECCOMP_IOW(4, __u64)
#define SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP 1UL
#endif

/* The number of syncs whose delays can overlap, as on a disk with a deep queue. */
#define QUEUE_DEPTH 8

/* Returns a descriptor on which the syncs of this process wait for permission to continue. */
static int intercept_syncs(void) {
    struct sock_filter filter[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    /* Without SPEC_ALLOW, some kernels slow the process down with speculation mitigations. */
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
    if (listener < 0) err(1, "cannot install a seccomp filter");
    /* Makes the hand-off cheaper. Kernels before 6.6 reject it, which is harmless. */
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SET_FLAGS, SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP);
    return listener;
}

static void delay_next_sync(int listener, const char *delay_file) {
    struct seccomp_notif call = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
        /* ENOENT means that a signal has interrupted the caller. */
        if (errno == ENOENT || errno == EINTR) return;
        err(1, "cannot receive a system call");
    }
    struct stat file;
    if (stat(delay_file, &file) == 0 && file.st_size > 0) usleep(file.st_size * 1000);
    struct seccomp_notif_resp reply = {.id = call.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &reply) != 0 && errno != ENOENT) {
        err(1, "cannot continue a system call, which needs Linux 5.5");
    }
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: slow_disk DELAY_FILE COMMAND...");
    int listener = intercept_syncs();
    pid_t parent = getpid();
    for (int worker = 0; worker < QUEUE_DEPTH; worker++) {
        pid_t child = fork();
        if (child < 0) err(1, "cannot fork");
        if (child > 0) continue;
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (getppid() != parent) return 0;
        for (;;) delay_next_sync(listener, argv[1]);
    }
    execvp(argv[2], argv + 2);
    err(1, "cannot execute %s", argv[2]);
}
