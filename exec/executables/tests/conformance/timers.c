// Clocks, timers, eventfd and signalfd.

#include "cases.h"
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <sys/timerfd.h>

static long counter(int fd) {
    uint64_t value;
    return read(fd, &value, 8) < 0 ? -1 : (long)value;
}

static struct itimerspec *setting(long first_ns, long interval_ns) {
    static struct itimerspec value;
    value = (struct itimerspec){timespec_of(interval_ns), timespec_of(first_ns)};
    return &value;
}

CASE(eventfd) {
    int fd = eventfd(2, EFD_NONBLOCK), semaphore = eventfd(2, EFD_NONBLOCK | EFD_SEMAPHORE);
    eventfd_write(fd, 3);
    SHOW(get(fd, 4));
    SHOW(counter(fd));
    SHOW(counter(fd));
    SHOW(put(fd, "x"));
    SHOW(counter(semaphore));
    SHOW(counter(semaphore));
    SHOW(counter(semaphore));
    TRY(eventfd(0, 4));
    SHOW(eventfd_write(fd, UINT64_MAX));
    SHOW(eventfd_write(fd, UINT64_MAX - 1));
    SHOW(events(fd));
    SHOW(eventfd_write(fd, 1));
    set_nonblocking(fd, 0);
    pid_t child = CHILD(nap(); counter(fd));
    SHOW(eventfd_write(fd, 7));
    reap(child);
    SHOW(counter(fd));
}

CASE(timerfd) {
    int fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK);
    struct itimerspec old;
    SHOW(counter(fd));
    SHOW(write(fd, buffer, 8));
    SHOW(fcntl(fd, F_GETFL));
    TRY(timerfd_create(99, 0));
    TRY(timerfd_create(CLOCK_MONOTONIC, 1));
    long start = now_ns(CLOCK_MONOTONIC);
    timerfd_settime(fd, 0, setting(5 * MS, 0), NULL);
    await(fd, POLLIN);
    SHOW(now_ns(CLOCK_MONOTONIC) - start >= 5 * MS);
    SHOW(counter(fd));
    SHOW(counter(fd));
    timerfd_settime(fd, 0, setting(MS, MS), NULL);
    await(fd, POLLIN);
    usleep(10000);
    SHOW(counter(fd) >= 10);
    await(fd, POLLIN);
    timerfd_settime(fd, 0, setting(1000000 * MS, 0), &old);
    SHOW(old.it_interval.tv_nsec);
    SHOW(counter(fd));
    timerfd_gettime(fd, &old);
    SHOW(old.it_value.tv_sec > 0 && old.it_value.tv_sec <= 1000);
    SHOW(timerfd_settime(fd, 0, &(struct itimerspec){.it_value = {0, 1000 * MS}}, NULL));
    SHOW(timerfd_settime(fd, 8, setting(0, 0), NULL));
    fd = timerfd_create(CLOCK_REALTIME, 0);
    timerfd_settime(fd, TFD_TIMER_ABSTIME, setting(1, 0), NULL);
    SHOW(counter(fd));
    start = now_ns(CLOCK_REALTIME) + 5 * MS;
    timerfd_settime(fd, TFD_TIMER_ABSTIME, setting(start, 0), NULL);
    SHOW(counter(fd));
    SHOW(now_ns(CLOCK_REALTIME) >= start);
}

CASE(signalfd) {
    sigset_t set = set_of(SIGUSR1);
    sigaddset(&set, SIGRTMIN);
    sigaddset(&set, SIGCHLD);
    sigprocmask(SIG_BLOCK, &set, NULL);
    int fd = signalfd(-1, &set, SFD_NONBLOCK);
    struct signalfd_siginfo info[4] = {0};
    SHOW(read(fd, info, sizeof info));
    SHOW(get(fd, 8));
    SHOW(events(fd));
    sigqueue(getpid(), SIGRTMIN, (union sigval){7});
    kill(getpid(), SIGUSR1);
    SHOW(events(fd));
    SHOW(read(fd, info, sizeof info));
    for (int i = 0; i < 2; i++)
        say("%d %d %d %d %d", info[i].ssi_signo, info[i].ssi_code, info[i].ssi_int,
            info[i].ssi_status, info[i].ssi_pid == getpid());
    pid_t child = CHILD(nap(); _exit(3));
    await(fd, POLLIN);
    read(fd, info, sizeof *info);
    SHOW(info->ssi_signo);
    SHOW(info->ssi_code);
    SHOW(info->ssi_status);
    SHOW(info->ssi_int);
    SHOW(info->ssi_pid == child);
}

CASE(alarm_and_setitimer) {
    struct itimerval old;
    SHOW(alarm(1000));
    SHOW(reap(CHILD(_exit(alarm(0) != 0))));
    SHOW(alarm(0) > 0);
    SHOW(alarm(0));
    SHOW(reap(CHILD(ualarm(1000, 0); pause())));
    SHOW(setitimer(9, &(struct itimerval){0}, NULL));
    SHOW(setitimer(ITIMER_REAL, &(struct itimerval){.it_value = {0, 1000000}}, NULL));
    start_interrupts(count_signal, 0);
    while (caught[SIGALRM] < 3) pause();
    setitimer(ITIMER_REAL, &(struct itimerval){{5, 0}, {0, 0}}, &old);
    SHOW(old.it_interval.tv_usec);
    getitimer(ITIMER_REAL, &old);
    SHOW(old.it_interval.tv_sec);
    SHOW(old.it_value.tv_usec);
}

static void notify(union sigval value) { eventfd_write(value.sival_int, 5); }

CASE(timer_create) {
    timer_t timer;
    siginfo_t info;
    sigset_t set = set_of(SIGRTMIN);
    mask(SIG_BLOCK, SIGRTMIN);
    SHOW(timer_create(99, NULL, &timer));
    SHOW(timer_create(CLOCK_MONOTONIC,
                      &(struct sigevent){.sigev_value = {42}, .sigev_signo = SIGRTMIN}, &timer));
    timer_settime(timer, 0, setting(MS, 0), NULL);
    SHOW(sigwaitinfo(&set, &info));
    SHOW(info.si_code);
    SHOW(info.si_int);
    SHOW(info.si_overrun);
    SHOW(timer_getoverrun(timer));
    // The first expiration is ten intervals ago, and the next one is far in the future.
    timer_t periodic;
    timer_create(CLOCK_REALTIME, &(struct sigevent){.sigev_signo = SIGRTMIN}, &periodic);
    timer_settime(periodic, TIMER_ABSTIME,
                  setting(now_ns(CLOCK_REALTIME) - 10000000 * MS, 1000000 * MS), NULL);
    SHOW(sigwaitinfo(&set, &info));
    SHOW(info.si_overrun);
    SHOW(timer_getoverrun(periodic));
    timer_settime(timer, 0, setting(MS, MS), NULL);
    usleep(20000);
    SHOW(sigwaitinfo(&set, &info));
    SHOW(info.si_overrun >= 10);
    SHOW(timer_delete(timer));
    SHOW(timer_delete(timer));
    int fd = eventfd(0, 0);
    timer_create(CLOCK_MONOTONIC,
                 &(struct sigevent){.sigev_value = {fd},
                                    .sigev_notify = SIGEV_THREAD,
                                    .sigev_notify_function = notify},
                 &timer);
    timer_settime(timer, 0, setting(MS, 0), NULL);
    SHOW(counter(fd));
}

CASE(clocks_and_sleeps) {
    struct timespec time, left;
    for (int clock = 0; clock < 8; clock++) SHOW(clock_gettime(clock, &time));
    SHOW(clock_gettime(10, &time));
    SHOW(clock_gettime(99, &time));
    SHOW(clock_nanosleep(99, 0, &(struct timespec){0, 1}, NULL));
    SHOW(nanosleep(&(struct timespec){-1, 0}, NULL));
    SHOW(nanosleep(&(struct timespec){0, 1000 * MS}, NULL));
    SHOW(nanosleep(NULL, NULL));
    long end = now_ns(CLOCK_MONOTONIC) + 3 * MS;
    time = timespec_of(end);
    SHOW(clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL));
    SHOW(now_ns(CLOCK_MONOTONIC) >= end);
    start_interrupts(count_signal, SA_RESTART);
    SHOW(nanosleep(&(struct timespec){1000, 0}, &left));
    SHOW(left.tv_sec > 0 && left.tv_sec <= 1000);
}
