// Which blocked calls end at a pause. Each call has its own process. Natively, these receive SIGSTOP
// and SIGCONT; in the simulator, the machine is paused from 1 s to 2 s. Of the calls that signal(7)
// lists, only `semop` and `semtimedop` are missing, because they are not simulated.

#include "cases.h"
#include <arpa/inet.h>
#include <linux/aio_abi.h>
#include <linux/futex.h>
#include <semaphore.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/signalfd.h>
#include <sys/timerfd.h>

#define DAY_S 86400
#define DAY (&(struct timespec){DAY_S})
#define NO_TIMEOUT 0

static struct call {
    const char *text;
    pid_t process;
    atomic_int is_prepared, has_returned;
    int error;
    long result;
} *calls;
static int call_count;
// More than any socket buffers.
static char large[64 << 20];
static struct sockaddr_in address;
static int other_end;

// Makes a call in a new process, in which `fd` is the value of `preparation`.
#define BLOCK(preparation, ...)                                                                    \
    do {                                                                                           \
        struct call *call = &calls[call_count++];                                                  \
        call->text = #preparation ", " #__VA_ARGS__;                                               \
        call->process = CHILD(long fd = MUST(preparation); call->is_prepared = 1;                  \
                              call->result = (__VA_ARGS__); call->error = errno;                   \
                              call->has_returned = 1);                                             \
    } while (0)

static int timed(int fd, int option) {
    struct timeval day = {DAY_S};
    if (option != NO_TIMEOUT) MUST(setsockopt(fd, SOL_SOCKET, option, &day, sizeof day));
    return fd;
}

static int bound(int type) {
    int fd = MUST(socket(AF_INET, type, 0));
    address = (struct sockaddr_in){AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    MUST(bind(fd, (void *)&address, sizeof address));
    MUST(getsockname(fd, (void *)&address, &(socklen_t){sizeof address}));
    if (type == SOCK_STREAM) MUST(listen(fd, 0));
    return fd;
}

static int dial(int fd) { return connect(fd, (void *)&address, sizeof address); }

static int tcp(void) {
    int listener = bound(SOCK_STREAM);
    MUST(dial(other_end = socket(AF_INET, SOCK_STREAM, 0)));
    return accept(listener, NULL, NULL);
}

// Returns a socket for which the backlog of the listener at `address` has no capacity.
static int beyond_backlog(void) {
    int listener = bound(SOCK_STREAM);
    MUST(dial(socket(AF_INET, SOCK_STREAM, 0)));
    await(listener, POLLIN);
    return socket(AF_INET, SOCK_STREAM, 0);
}

static int pair(int type) {
    int ends[2];
    MUST(socketpair(AF_UNIX, type, 0, ends));
    other_end = ends[1];
    return ends[0];
}

static int pipe_end(int index) {
    int ends[2];
    MUST(pipe(ends));
    return ends[index];
}

static int full(int fd) {
    set_nonblocking(fd, 1);
    while (write(fd, buffer, sizeof buffer) > 0) {}
    set_nonblocking(fd, 0);
    return fd;
}

static int with_byte(int fd) {
    MUST(put(other_end, "x"));
    await(fd, POLLIN);
    return fd;
}

static int lingering(int fd) {
    MUST(setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, DAY_S}, sizeof(struct linger)));
    return fd;
}

static int watching(int fd) {
    int epoll = epoll_create1(0);
    MUST(epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN}));
    return epoll;
}

static long aio_context(void) {
    aio_context_t context = 0;
    MUST(syscall(SYS_io_setup, 1, &context));
    return context;
}

// Returns a child that lives as long as its parent.
static pid_t idle_child(void) {
    int fd = pair(SOCK_STREAM);
    return CHILD(close(other_end), get(fd, 1));
}

static int is_partial(long count) { return count < 0 ? -1 : count < sizeof large; }

// Waits until the call has returned, or sleeps in the real kernel.
static void settle(struct call *call) {
    char path[32];
    sprintf(path, "/proc/%d/stat", call->process);
    while (!call->has_returned) {
        int is_prepared = call->is_prepared;
        int fd = MUST(open(path, O_RDONLY));
        buffer[MUST(get(fd, 999))] = 0;
        close(fd);
        if (strstr(buffer, ") Z") || is_prepared && strstr(buffer, ") S")) return;
        nap();
    }
}

// Pauses all calls, and lets `timer` expire meanwhile.
static void pause_calls(int timer) {
    if (getenv("SIM_HOST")) {
        MUST(timerfd_settime(timer, 0, &(struct itimerspec){.it_value = {1, 300 * MS}}, NULL));
        sleep(3);
        return;
    }
    for (struct call *call = calls; call < calls + call_count; call++) {
        settle(call);
        kill(call->process, SIGSTOP);
        waitid(P_PID, call->process, &(siginfo_t){0}, WSTOPPED | WEXITED | WNOWAIT);
    }
    MUST(timerfd_settime(timer, 0, &(struct itimerspec){.it_value = {0, 1}}, NULL));
    await(timer, POLLIN);
    for (struct call *call = calls; call < calls + call_count; call++) {
        kill(call->process, SIGCONT);
        settle(call);
    }
}

CASE(blocked_calls) {
    calls = shared_memory();
    int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    sigset_t signals = set_of(SIGUSR1);
    struct iovec byte = {buffer, 1};
    struct msghdr message = {.msg_iov = &byte, .msg_iovlen = 1};
    struct mmsghdr messages[2] = {{message}, {message}};
    struct epoll_event event;
    sem_t semaphore;
    MUST(flock(file_with("lock", ""), LOCK_EX));

    // These fail.
    BLOCK(epoll_create1(0), epoll_wait(fd, &event, 1, -1));
    BLOCK(epoll_create1(0), epoll_pwait(fd, &event, 1, DAY_S * 1000, &signals));
    BLOCK(watching(timer), epoll_wait(fd, &event, 1, -1));
    BLOCK(0, sigtimedwait(&signals, NULL, DAY));
    BLOCK(0, sigwaitinfo(&signals, NULL));
    BLOCK(aio_context(), syscall(SYS_io_getevents, fd, 1L, 1L, buffer, NULL));

    // These fail only with a timeout in their own direction.
    int options[] = {NO_TIMEOUT, SO_RCVTIMEO, SO_SNDTIMEO};
    for (int *option = options; option < options + 3; option++) {
        BLOCK(timed(bound(SOCK_STREAM), *option), accept(fd, NULL, NULL));
        BLOCK(timed(tcp(), *option), get(fd, 1));
        BLOCK(timed(tcp(), *option), recv(fd, buffer, 1, 0));
        BLOCK(timed(pair(SOCK_STREAM), *option), recvmsg(fd, &message, 0));
        BLOCK(timed(bound(SOCK_DGRAM), *option), recvmmsg(fd, messages, 2, 0, DAY));
        BLOCK(timed(beyond_backlog(), *option), dial(fd));
        BLOCK(timed(full(pair(SOCK_STREAM)), *option), put(fd, "x"));
        BLOCK(timed(full(pair(SOCK_STREAM)), *option), send(fd, buffer, 1, 0));
        BLOCK(timed(full(pair(SOCK_STREAM)), *option), sendmsg(fd, &message, 0));
    }

    // These succeed early.
    BLOCK(with_byte(tcp()), recv(fd, buffer, 2, MSG_WAITALL));
    BLOCK(with_byte(pair(SOCK_STREAM)), recv(fd, buffer, 2, MSG_WAITALL));
    BLOCK(with_byte(pair(SOCK_DGRAM)), recvmmsg(fd, messages, 2, 0, NULL));
    BLOCK(tcp(), is_partial(write(fd, large, sizeof large)));
    BLOCK(pipe_end(1), is_partial(write(fd, large, sizeof large)));
    BLOCK(lingering(full(tcp())), close(fd));

    // These continue. signal(7) lists some of them for old kernels.
    BLOCK(timer, poll(&(struct pollfd){fd, POLLIN}, 1, -1));
    BLOCK(epoll_wait(epoll_create1(0), &event, 1, 0), poll(NULL, 0, DAY_S * 1000));
    BLOCK(0, ppoll(NULL, 0, DAY, &signals));
    BLOCK(0, select(0, NULL, NULL, NULL, &(struct timeval){DAY_S}));
    BLOCK(0, nanosleep(DAY, NULL));
    BLOCK(0, pause());
    BLOCK(0, sigsuspend(&signals));
    BLOCK(0, syscall(SYS_futex, &(int){0}, FUTEX_WAIT, 0, DAY));
    BLOCK(sem_init(&semaphore, 0, 0), sem_wait(&semaphore));
    BLOCK(sem_init(&semaphore, 0, 0), sem_timedwait(&semaphore, &(struct timespec){time(0) + DAY_S}));
    BLOCK(tcp(), recv(fd, buffer, 2, MSG_WAITALL));
    BLOCK(pipe_end(0), get(fd, 1));
    BLOCK(full(pipe_end(1)), put(fd, "x"));
    BLOCK(inotify_init(), get(fd, 999));
    BLOCK(eventfd(0, 0), get(fd, 8));
    BLOCK(signalfd(-1, &signals, 0), get(fd, 999));
    BLOCK(open("lock", O_RDWR), flock(fd, LOCK_EX));
    BLOCK(mkfifo("fifo", 0600), open("fifo", O_RDONLY));
    BLOCK(idle_child(), wait(NULL));

    pause_calls(timer);
    for (struct call *call = calls; call < calls + call_count; call++) {
        int number = call - calls;
        errno = call->error;
        if (call->has_returned)
            show(number, call->text, call->result);
        else
            say("%d: %s still waits", number, call->text);
        kill(call->process, SIGKILL);
        reap(call->process);
    }
}
