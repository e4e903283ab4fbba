// flock, record locks and the locks of open file descriptions.

#include "cases.h"
#include <sys/file.h>

static int lock(int fd, int command, short type, off_t start, off_t len) {
    return fcntl(fd, command, &(struct flock){type, SEEK_SET, start, len});
}

// Prints the lock that another process finds in a range.
static void probe(off_t start, off_t len) {
    struct flock found = {F_WRLCK, SEEK_SET, start, len};
    reap(CHILD(MUST(fcntl(open("f", O_RDWR), F_GETLK, &found));
               say("at %ld: type %d, start %ld, length %ld, owner %d", start, found.l_type,
                   found.l_start, found.l_len, found.l_pid == getppid() ? 1 : found.l_pid)));
}

CASE(flock) {
    int a = file_with("f", ""), b = open("f", O_RDONLY), copy = dup(a);
    SHOW(flock(a, LOCK_SH));
    SHOW(flock(b, LOCK_SH));
    SHOW(flock(a, LOCK_EX | LOCK_NB));
    SHOW(flock(b, LOCK_UN));
    SHOW(flock(a, LOCK_EX));
    SHOW(flock(copy, LOCK_EX | LOCK_NB));
    probe(0, 0);
    close(a);
    SHOW(flock(b, LOCK_SH | LOCK_NB));
    reap(CHILD(close(copy)));
    SHOW(flock(b, LOCK_SH | LOCK_NB));
    reap(CHILD(flock(copy, LOCK_UN)));
    SHOW(flock(b, LOCK_EX | LOCK_NB));
    SHOW(flock(b, 0));
    SHOW(flock(open(".", O_RDONLY), LOCK_EX));
    SHOW(flock(open("f", O_PATH), LOCK_UN));
}

CASE(ranges) {
    int fd = file_with("f", "0123456789");
    SHOW(lock(fd, F_SETLK, F_WRLCK, 0, 100));
    SHOW(lock(fd, F_SETLK, F_UNLCK, 10, 10));
    SHOW(lock(fd, F_SETLK, F_RDLCK, 50, 10));
    probe(0, 1);
    probe(15, 1);
    probe(20, 1);
    probe(55, 1);
    probe(99, 1);
    SHOW(lock(fd, F_SETLK, F_WRLCK, 10, 10));
    probe(0, 1);
    SHOW(lock(fd, F_SETLK, F_RDLCK, 300, -10));
    probe(295, 1);
    SHOW(fcntl(fd, F_SETLK, &(struct flock){F_WRLCK, SEEK_END, 990, 0}));
    probe(5000, 1);
    reap(CHILD(SHOW(lock(fd, F_SETLK, F_RDLCK, 50, 10)); SHOW(lock(fd, F_SETLK, F_RDLCK, 50, 11))));
    probe(0, 0);
    close(open("f", O_PATH));
    probe(0, 1);
    close(open("f", O_RDONLY));
    probe(0, 0);
}

CASE(errors) {
    int fd = file_with("f", "");
    SHOW(lock(open("f", O_RDONLY), F_SETLK, F_WRLCK, 0, 0));
    SHOW(lock(open("f", O_WRONLY), F_SETLK, F_RDLCK, 0, 0));
    SHOW(lock(fd, F_SETLK, F_WRLCK, -1, 1));
    SHOW(lock(fd, F_SETLK, F_WRLCK, 1, -2));
    SHOW(lock(fd, F_SETLK, 9, 0, 0));
    SHOW(lock(fd, F_GETLK, F_UNLCK, 0, 0));
    SHOW(lock(fd, F_SETLK, F_WRLCK, INT64_MAX, 2));
    SHOW(lock(fd, F_SETLK, F_WRLCK, INT64_MAX, 1));
    SHOW(fcntl(fd, F_OFD_SETLK, &(struct flock){F_WRLCK, .l_pid = 1}));
}

CASE(open_file_descriptions) {
    int a = file_with("f", ""), b = open("f", O_RDWR);
    SHOW(lock(a, F_OFD_SETLK, F_WRLCK, 0, 5));
    SHOW(lock(b, F_OFD_SETLK, F_RDLCK, 4, 5));
    SHOW(lock(a, F_SETLK, F_WRLCK, 0, 1));
    close(dup(a));
    probe(0, 0);
    reap(CHILD(SHOW(lock(a, F_OFD_SETLK, F_RDLCK, 0, 5))));
    probe(0, 0);
    close(a);
    probe(0, 0);
}

CASE(waiting) {
    int fd = file_with("f", ""), ready[2];
    pipe(ready);
    pid_t holder = CHILD(lock(fd, F_SETLK, F_WRLCK, 0, 0); flock(open("f", O_RDWR), LOCK_EX);
                         put(ready[1], "x"); pause());
    get(ready[0], 1);
    reap(CHILD(start_interrupts(count_signal, 0); SHOW(lock(fd, F_SETLKW, F_WRLCK, 0, 1));
               SHOW(flock(fd, LOCK_EX))));
    pid_t killer = CHILD(nap(); kill(holder, SIGKILL));
    SHOW(lock(fd, F_SETLKW, F_WRLCK, 0, 1));
    SHOW(flock(fd, LOCK_EX));
    SHOW(reap(holder));
    reap(killer);
}

CASE(deadlock) {
    int fd = file_with("f", ""), ready[2];
    pipe(ready);
    lock(fd, F_SETLK, F_WRLCK, 0, 1);
    pid_t child = CHILD(lock(fd, F_SETLK, F_WRLCK, 1, 1); put(ready[1], "x");
                        _exit(lock(fd, F_SETLKW, F_WRLCK, 0, 1) ? errno : 0));
    get(ready[0], 1);
    int own = lock(fd, F_SETLKW, F_WRLCK, 1, 1) ? errno : 0;
    close(fd);
    SHOW(own + reap(child));
}
