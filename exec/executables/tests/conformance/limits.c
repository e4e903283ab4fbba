// Limits, timers and scheduling flags that servers set while they start.

#include "cases.h"
#include <sched.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/timex.h>

static void lower(int resource, rlim_t value) {
    MUST(setrlimit(resource, &(struct rlimit){value, value}));
}

CASE(limits_that_are_not_reached) {
    lower(RLIMIT_AS, 1 << 30);
    lower(RLIMIT_DATA, 1 << 29);
    lower(RLIMIT_STACK, 1 << 20);
    lower(RLIMIT_CPU, 100);
    lower(RLIMIT_MEMLOCK, 16384);
    lower(RLIMIT_SIGPENDING, 100);
    SHOW(mlock(buffer, 100));
    SHOW(system("grep -E 'address|data|stack|cpu|locked|pending' /proc/self/limits"));
}

CASE(page_is_locked_once_and_until_it_is_unmapped) {
    char *pages = mmap(NULL, 8 * 4096, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    drop_privileges();
    lower(RLIMIT_MEMLOCK, 4096);
    for (int i = 0; i < 8; i++) {
        SHOW(mlock(pages + i * 4096, 1));
        SHOW(mlock(pages + i * 4096 + 1, 1));
        MUST(munmap(pages + i * 4096, 4096));
    }
}

CASE(limit_below_the_current_use) {
    MUST(mmap(NULL, 1 << 30, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
    SHOW(reap(CHILD(lower(RLIMIT_AS, 1 << 28); execl("/bin/true", "true", NULL); _exit(1))));
}

CASE(processes) {
    drop_privileges();
    lower(RLIMIT_NPROC, 0);
    TRY(fork());
}

CASE(file_size) {
    int fd = file_with("file", "");
    handle(SIGXFSZ, count_signal, 0);
    lower(RLIMIT_FSIZE, 4);
    SHOW(put(fd, "abcdef"));
    SHOW(caught[SIGXFSZ]);
    SHOW(put(fd, "g"));
    SHOW(ftruncate(fd, 5));
    SHOW(ftruncate(fd, 2));
    SHOW(caught[SIGXFSZ]);
}

CASE(limits_of_another_process) {
    int ends[2];
    struct rlimit limit;
    MUST(pipe(ends));
    pid_t child = CHILD(get(ends[0], 1); SHOW(dup2(1, 20)));
    SHOW(prlimit(child, RLIMIT_NOFILE, &(struct rlimit){20, 30}, NULL));
    SHOW(prlimit(child, RLIMIT_NOFILE, NULL, &limit));
    SHOW(limit.rlim_max);
    put(ends[1], "x");
    reap(child);
    SHOW(prlimit(-1, RLIMIT_NOFILE, NULL, &limit));
}

static void await_cpu_timer(int which, int signal) {
    handle(signal, count_signal, 0);
    SHOW(setitimer(which, &(struct itimerval){.it_value = {0, 20000}}, NULL));
    usleep(50000);
    SHOW(caught[signal]);
    while (!caught[signal]) getppid();
}

CASE(timers_on_cpu_time) {
    await_cpu_timer(ITIMER_PROF, SIGPROF);
    await_cpu_timer(ITIMER_VIRTUAL, SIGVTALRM);
}

CASE(scheduling_flags) {
    struct { uint32_t size, policy; uint64_t flags; int nice, rest[7]; } attributes;
    drop_privileges();
    SHOW(sched_setscheduler(0, SCHED_BATCH | SCHED_RESET_ON_FORK, &(struct sched_param){0}));
    SHOW(sched_getscheduler(0));
    reap(CHILD(SHOW(sched_getscheduler(0))));
    SHOW(sched_setscheduler(0, SCHED_BATCH, &(struct sched_param){0}));
    SHOW(syscall(SYS_sched_getattr, 0, &attributes, sizeof attributes, 0));
    SHOW(attributes.flags);
    attributes.nice = 19;
    SHOW(syscall(SYS_sched_setattr, 0, &attributes, 0));
    SHOW(getpriority(PRIO_PROCESS, 0));
    SHOW(sched_rr_get_interval(0, &(struct timespec){0}));
}

CASE(scheduling_flags_that_keep_settings) {
    enum { KEEP_POLICY = 8, KEEP_ALL = 24 };
    for (int keeps_all = 0; keeps_all < 2; keeps_all++) {
        int flags = keeps_all ? KEEP_ALL : KEEP_POLICY;
        int nice = keeps_all ? 0 : 19;
        uint32_t attributes[12] = {sizeof attributes, SCHED_BATCH, flags, 0, nice};
        SHOW(syscall(SYS_sched_setattr, 0, attributes, 0));
        SHOW(sched_getscheduler(0));
        SHOW(getpriority(PRIO_PROCESS, 0));
    }
}

CASE(priority_of_a_group) {
    MUST(setpgid(0, 0));
    reap(CHILD(SHOW(setpriority(PRIO_PGRP, 0, 19))));
    SHOW(getpriority(PRIO_PGRP, 0));
    SHOW(getpriority(7, 0));
}

CASE(process_1_exists) {
    TRY(getpgid(1));
    TRY(getsid(1));
    TRY(sched_getscheduler(1));
}

CASE(other_harmless_requests) {
    int ends[2];
    struct iovec part = {buffer, 9};
    struct mmsghdr messages[2] = {{.msg_hdr = {.msg_iov = &part, .msg_iovlen = 1}}};
    MUST(socketpair(AF_UNIX, SOCK_DGRAM, 0, ends));
    put(ends[1], "x");
    SHOW(recvmmsg(ends[0], messages, 2, 0, &(struct timespec){0}));
    TRY(adjtimex(&(struct timex){0}));
    SHOW(fcntl(file_with("file", ""), F_SETFL, O_ASYNC));
    SHOW(faccessat(AT_FDCWD, ".", R_OK, 2));
    int timer = MUST(timerfd_create(CLOCK_REALTIME, 0));
    struct itimerspec soon = {.it_value = timespec_of(now_ns(CLOCK_REALTIME) + MS)};
    SHOW(timerfd_settime(timer, TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET, &soon, NULL));
    SHOW(get(timer, 8));
}
