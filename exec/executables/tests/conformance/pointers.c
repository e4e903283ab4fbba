// Null pointers in system calls. The calls are raw, because the C library would dereference some.

#include "cases.h"
#include <netinet/in.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/inotify.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/shm.h>
#include <sys/socket.h>
#include <sys/timerfd.h>

// The omitted arguments are 0.
#define CALL(name, ...) show(__LINE__, #name, raw_call(SYS_##name, (long[6]){__VA_ARGS__}))
#define AT(object) (long)&(object)

static long zeros[32];

static long raw_call(long number, long *args) {
    return syscall(number, args[0], args[1], args[2], args[3], args[4], args[5]) == -1 ? -1 : 0;
}

CASE(paths) {
    int fd = file_with("f", "text");
    MUST(symlink("f", "l"));
    CALL(open);
    CALL(stat, AT("f"));
    CALL(lstat, 0, AT(buffer));
    CALL(newfstatat, fd, AT(""), 0, AT_EMPTY_PATH);
    CALL(statfs, AT("f"));
    CALL(access);
    CALL(faccessat2, fd, 0, F_OK, AT_EMPTY_PATH);
    CALL(fchownat, fd, 0, -1, -1, AT_EMPTY_PATH);
    CALL(readlink, AT("l"), 0, 9);
    CALL(getcwd, 0, 4096);
    CALL(chdir);
    CALL(chroot);
    CALL(chmod);
    CALL(truncate);
    CALL(mkdir);
    CALL(unlink);
    CALL(rename, AT("f"));
    CALL(link, AT("f"));
    CALL(symlink, 0, AT("g"));
    CALL(utimes);
    CALL(utimes, AT("f"));
    CALL(utimensat, AT_FDCWD);
    CALL(utimensat, fd);
    CALL(execve);
    CALL(memfd_create);
    CALL(inotify_add_watch, inotify_init(), 0, IN_OPEN);
}

CASE(descriptors) {
    int fd = file_with("f", "text");
    int directory = open(".", O_RDONLY);
    int poller = epoll_create1(0);
    int counter = eventfd(1, EFD_NONBLOCK);
    CALL(fstat, fd);
    CALL(fstatfs, fd);
    CALL(read, fd);
    CALL(read, fd, 0, 1);
    CALL(write, fd, 0, 1);
    CALL(readv, fd, 0, 1);
    CALL(writev, fd, 0, 1);
    CALL(write, counter, 0, 8);
    CALL(ioctl, fd, FIONREAD);
    CALL(ioctl, fd, FIONBIO);
    CALL(fcntl, fd, F_GETLK);
    CALL(fcntl, fd, F_GETOWN_EX);
    CALL(getdents64, directory, 0, 999);
    SHOW(syscall(SYS_getdents64, directory, buffer, 999));
    CALL(pipe);
    CALL(socketpair, AF_UNIX, SOCK_STREAM);
    SHOW(dup(fd) - counter);
    CALL(sendfile, file_with("g", ""), fd, 0, 1);
    CALL(poll, 0, 1);
    CALL(poll);
    CALL(ppoll, 0, 0, AT(zeros));
    CALL(select, 1, 0, 0, 0, AT(zeros));
    CALL(epoll_ctl, poller, EPOLL_CTL_ADD, counter);
    MUST(epoll_ctl(poller, EPOLL_CTL_ADD, counter, &(struct epoll_event){EPOLLIN}));
    CALL(epoll_wait, poller, 0, 1);
    CALL(epoll_ctl, poller, EPOLL_CTL_DEL, counter);
}

CASE(sockets) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    int pair[2];
    int len = 16;
    MUST(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair));
    CALL(bind, fd, 0, 16);
    CALL(connect, fd, 0, 16);
    CALL(getsockname, fd, 0, AT(len));
    CALL(getsockname, fd, AT(buffer));
    CALL(getsockname, fd);
    CALL(getpeername, pair[0], 0, AT(len));
    CALL(getsockopt, fd, SOL_SOCKET, SO_TYPE, 0, AT(len));
    CALL(getsockopt, fd, SOL_SOCKET, SO_TYPE, AT(buffer));
    CALL(setsockopt, fd, SOL_SOCKET, SO_REUSEADDR, 0, 4);
    CALL(ioctl, fd, FIONREAD);
    CALL(ioctl, fd, SIOCGIFCONF);
    CALL(sendmsg, pair[0]);
    CALL(sendmmsg, pair[0], 0, 1);
    CALL(sendto, pair[0], 0, 1);
    MUST(put(pair[0], "text"));
    CALL(recvmsg, pair[1]);
    CALL(recvfrom, pair[1], 0, 1);
    CALL(recvfrom, pair[1], AT(buffer), 1, 0, AT(buffer));
}

CASE(time) {
    int fd = timerfd_create(CLOCK_MONOTONIC, 0);
    int timer;
    CALL(clock_gettime);
    CALL(clock_getres);
    CALL(gettimeofday);
    CALL(time);
    CALL(times);
    CALL(nanosleep);
    CALL(nanosleep, AT(zeros));
    CALL(clock_nanosleep);
    CALL(getitimer);
    CALL(getitimer, ITIMER_PROF);
    alarm(99);
    CALL(setitimer);
    SHOW(alarm(0));
    CALL(timer_create);
    CALL(timer_create, CLOCK_MONOTONIC, 0, AT(timer));
    CALL(timer_gettime, timer);
    CALL(timer_settime, timer);
    CALL(timer_settime, timer, 0, AT(zeros));
    CALL(timerfd_gettime, fd);
    CALL(timerfd_settime, fd);
    CALL(timerfd_settime, fd, 0, AT(zeros));
}

CASE(signals) {
    CALL(rt_sigaction, SIGUSR1, 0, 0, 8);
    CALL(rt_sigprocmask, SIG_BLOCK, 0, 0, 8);
    CALL(rt_sigpending, 0, 0);
    CALL(rt_sigpending, 0, 8);
    CALL(rt_sigpending, 0, 9);
    CALL(rt_sigsuspend, 0, 8);
    CALL(rt_sigtimedwait, 0, 0, 0, 8);
    CALL(rt_sigqueueinfo, getpid(), SIGUSR1);
    CALL(rt_tgsigqueueinfo, getpid(), getpid(), SIGUSR1);
    CALL(signalfd4, -1, 0, 8);
    CALL(sigaltstack);
}

CASE(processes) {
    int segment = MUST(shmget(IPC_PRIVATE, 1, 0600));
    CALL(shmctl, segment, IPC_STAT);
    CALL(shmctl, segment, IPC_RMID);
    CALL(wait4, CHILD());
    CALL(waitid, P_PID, CHILD(), 0, WEXITED);
    CALL(futex);
    CALL(mincore, (long)shared_memory(), 1);
    CALL(uname);
    CALL(sysinfo);
    CALL(getrandom, 0, 1);
    CALL(getrlimit, RLIMIT_NOFILE);
    CALL(setrlimit, RLIMIT_NOFILE);
    CALL(prlimit64, 0, RLIMIT_NOFILE);
    CALL(getrusage);
    CALL(getresuid);
    CALL(getresgid);
    CALL(getgroups);
    CALL(capget);
    CALL(capset);
    CALL(prctl, PR_SET_NAME);
    CALL(prctl, PR_GET_NAME);
    CALL(prctl, PR_GET_PDEATHSIG);
    CALL(prctl, PR_GET_CHILD_SUBREAPER);
    CALL(sched_getparam);
    CALL(sched_setparam);
    CALL(sched_setscheduler);
    CALL(sched_getaffinity, 0, 1024);
    CALL(sched_setaffinity, 0, 8);
    CALL(getcpu);
}
