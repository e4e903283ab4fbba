// Less common services of the kernel and the processor.

#include "cases.h"
#include <dirent.h>
#include <linux/futex.h>
#include <sched.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>

CASE(signal_driven_io) {
    int fds[2];
    sigset_t set = set_of(SIGIO);
    mask(SIG_BLOCK, SIGIO);
    MUST(socketpair(AF_UNIX, SOCK_STREAM, 0, fds));
    SHOW(ioctl(fds[0], FIOASYNC, &(int){1}));
    SHOW(fcntl(fds[0], F_SETOWN, getpid()));
    SHOW(fcntl(fds[0], F_GETOWN) == getpid());
    SHOW(sigtimedwait(&set, NULL, &(struct timespec){0, MS}));
    put(fds[1], "x");
    SHOW(sigwaitinfo(&set, NULL));
    SHOW(fcntl(fds[0], F_SETFL, 0));
    put(fds[1], "x");
    SHOW(sigtimedwait(&set, NULL, &(struct timespec){0, MS}));
}

CASE(timer_on_cpu_time) {
    timer_t timer;
    struct itimerspec setting = {.it_value = {0, 20 * MS}};
    handle(SIGALRM, count_signal, 0);
    MUST(timer_create(CLOCK_THREAD_CPUTIME_ID, NULL, &timer));
    long start_ns = now_ns(CLOCK_THREAD_CPUTIME_ID);
    MUST(timer_settime(timer, 0, &setting, NULL));
    usleep(50000);
    SHOW(caught[SIGALRM]);
    while (!caught[SIGALRM]) sched_yield();
    SHOW(now_ns(CLOCK_THREAD_CPUTIME_ID) - start_ns >= 20 * MS);
    MUST(timer_gettime(timer, &setting));
    SHOW(setting.it_value.tv_nsec);
}

static int words[2];

static void *wait_on_second_word(void *unused) {
    return (void *)syscall(SYS_futex, &words[1], FUTEX_WAIT, 0, NULL);
}

static long wake_op(int encoded) {
    return syscall(SYS_futex, &words[0], FUTEX_WAKE_OP, 1, 1L, &words[1], encoded);
}

CASE(futex_wake_op) {
    pthread_t waiter = start_thread(wait_on_second_word, NULL);
    nap();
    SHOW(wake_op(FUTEX_OP(FUTEX_OP_OR, 0, FUTEX_OP_CMP_LT, -1)));
    while (MUST(wake_op(FUTEX_OP(FUTEX_OP_OR, 0, FUTEX_OP_CMP_EQ, 0))) == 0) nap();
    SHOW(join(waiter));
    wake_op(FUTEX_OP(FUTEX_OP_ADD, -3, FUTEX_OP_CMP_EQ, 0));
    wake_op(FUTEX_OP((FUTEX_OP_XOR | FUTEX_OP_OPARG_SHIFT), 4, FUTEX_OP_CMP_EQ, 0));
    SHOW(words[1]);
}

CASE(identifiers) {
    for (int i = 0; i < 2; i++) {
        const char *path = i ? "/proc/sys/kernel/random/uuid" : "/proc/sys/kernel/random/boot_id";
        SHOW(read(open(path, O_RDONLY), buffer + 100, 99));
        SHOW(get(open(path, O_RDONLY), 99));
        SHOW(memcmp(buffer, buffer + 100, 37) == 0);
    }
}

// The bytes of `rdrand` within another instruction must not be changed.
CASE(opcode_in_a_constant) {
    unsigned value;
    __asm__ volatile("mov $0x90f0c70f, %%eax; setc %%dl" : "=a"(value) : : "dl");
    say("%#x", value);
}

CASE(settings_are_read_back) {
    struct sched_param parameter = {0};
    cpu_set_t cpus;
    MUST(setrlimit(RLIMIT_NICE, &(struct rlimit){0, 0}));
    MUST(setrlimit(RLIMIT_RTPRIO, &(struct rlimit){0, 0}));
    drop_privileges();
    SHOW(setpriority(PRIO_PROCESS, 0, 30));
    SHOW(reap(CHILD(SHOW(getpriority(PRIO_PROCESS, 0)))));
    SHOW(setpriority(PRIO_PROCESS, 0, 5));
    SHOW(sched_get_priority_max(SCHED_FIFO));
    SHOW(sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){1}));
    SHOW(sched_setscheduler(0, SCHED_BATCH, &parameter));
    SHOW(sched_getscheduler(0));
    SHOW(syscall(SYS_ioprio_set, 1, 0, 2 << 13 | 7));
    SHOW(syscall(SYS_ioprio_get, 1, 0));
    MUST(sched_getaffinity(0, sizeof cpus, &cpus));
    for (int cpu = 0; CPU_COUNT(&cpus) > 1; cpu++) CPU_CLR(cpu, &cpus);
    SHOW(sched_setaffinity(0, sizeof cpus, &cpus));
    MUST(sched_getaffinity(0, sizeof cpus, &cpus));
    SHOW(CPU_COUNT(&cpus) == 1 && CPU_ISSET(sched_getcpu(), &cpus));
    for (int value = 0; value < 2; value++) {
        prctl(PR_SET_DUMPABLE, value, 0, 0, 0), prctl(PR_SET_THP_DISABLE, value, 0, 0, 0);
        prctl(PR_SET_KEEPCAPS, value, 0, 0, 0), prctl(PR_SET_TIMERSLACK, value + 7L, 0, 0, 0);
        SHOW(prctl(PR_GET_KEEPCAPS, 0, 0, 0, 0));
        SHOW(prctl(PR_GET_TIMERSLACK, 0, 0, 0, 0));
        SHOW(prctl(PR_GET_DUMPABLE, 0, 0, 0, 0));
        SHOW(prctl(PR_GET_THP_DISABLE, 0, 0, 0, 0));
    }
}

CASE(zombie_in_the_listing_of_proc) {
    pid_t child = CHILD();
    MUST(waitid(P_PID, child, &(siginfo_t){0}, WEXITED | WNOWAIT));
    DIR *proc = opendir("/proc");
    for (struct dirent *entry; (entry = readdir(proc));) {
        if (atoi(entry->d_name) != child) continue;
        int directory = MUST(openat(dirfd(proc), entry->d_name, O_RDONLY));
        MUST(get(openat(directory, "stat", O_RDONLY), 999));
        say("state %c", strrchr(buffer, ')')[2]);
    }
}

CASE(invalid_arguments) {
    SHOW(syncfs(999));
    SHOW(munlock((void *)0x1000, 4096));
    SHOW(syscall(SYS_close_range, 9, 8, 0));
}

CASE(busy_executable) {
    SHOW(system("cp /bin/sh copy"));
    int fd = MUST(open("copy", O_WRONLY));
    SHOW(execl("copy", "sh", "-c", "", NULL));
    close(fd);
    SHOW(reap(CHILD(execl("copy", "sh", "-c", "exec 2>&-; true >>copy || exit 7", NULL))));
}

CASE(subreaper) {
    pid_t self = getpid(), *orphan = shared_memory();
    SHOW(prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0));
    reap(CHILD(*orphan = CHILD(while (getppid() != self) nap(); _exit(7))));
    SHOW(reap(*orphan));
}

CASE(files_that_tools_read) {
    SHOW(system("env -i A=1 B=2 /bin/cat /proc/self/environ | tr '\\0' '\\n'"));
    SHOW(system("cd /proc; cat sys/kernel/ostype; head -n 2 net/dev; cut -c -13 version"));
    SHOW(system("grep -c '^btime [1-9]' /proc/stat; grep -c '^SwapTotal:' /proc/meminfo"));
    SHOW(system("test $(uname -r) = $(cat /proc/sys/kernel/osrelease)"));
}
