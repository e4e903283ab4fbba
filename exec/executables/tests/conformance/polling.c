// poll, select and epoll.

#include "cases.h"
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>

static int ends[2];

static int control(int epoll, int operation, int fd, uint32_t wanted, int tag) {
    return epoll_ctl(epoll, operation, fd, &(struct epoll_event){wanted, {.u64 = tag}});
}

static int watching(int fd, uint32_t wanted) {
    int epoll = MUST(epoll_create1(0));
    MUST(control(epoll, EPOLL_CTL_ADD, fd, wanted, 1));
    return epoll;
}

static void report(int line, int epoll, int capacity, int timeout) {
    struct epoll_event ready[8];
    char text[200] = "";
    for (int i = 0, count = MUST(epoll_wait(epoll, ready, capacity, timeout)); i < count; i++)
        sprintf(text + strlen(text), " %d:%#x", (int)ready[i].data.u64, ready[i].events);
    say("%d: ready:%s", line, text);
}
#define READY(epoll) report(__LINE__, epoll, 8, 0)

CASE(poll) {
    pipe(ends);
    struct pollfd entries[] = {{ends[0], POLLIN, 7},
                               {-1, POLLIN, 7},
                               {999, 0},
                               {ends[1], POLLWRNORM},
                               {file_with("f", ""), POLLIN | POLLPRI}};
    SHOW(poll(entries, 5, -1));
    for (int i = 0; i < 5; i++) SHOW(entries[i].revents);
    long start = now_ns(CLOCK_MONOTONIC);
    SHOW(poll(entries, 2, 10));
    SHOW(now_ns(CLOCK_MONOTONIC) - start >= 10 * MS);
    SHOW(poll(NULL, 0, 1));
    CHILD(nap(); put(ends[1], "x"));
    SHOW(poll(entries, 1, -1));
    SHOW(events(open("f", O_PATH)));
}

CASE(select) {
    pipe(ends);
    fd_set in, out;
    struct timeval timeout = {0, 2000};
    FD_ZERO(&in);
    FD_SET(ends[0], &in);
    SHOW(select(64, &in, NULL, NULL, &timeout));
    SHOW(FD_ISSET(ends[0], &in));
    SHOW(timeout.tv_usec);
    put(ends[1], "x");
    FD_SET(ends[0], &in);
    FD_ZERO(&out);
    FD_SET(ends[1], &out);
    timeout.tv_sec = 1000;
    SHOW(select(64, &in, &out, NULL, &timeout));
    SHOW(timeout.tv_sec > 0);
    FD_SET(50, &in);
    SHOW(select(64, &in, NULL, NULL, NULL));
    SHOW(select(50, &in, NULL, NULL, NULL));
    SHOW(select(-1, NULL, NULL, NULL, NULL));
    SHOW(syscall(SYS_select, 64, &in, NULL, NULL, &(struct timeval){0, 2000000}));
}

CASE(temporary_masks) {
    pipe(ends);
    handle(SIGUSR1, count_signal, SA_RESTART);
    mask(SIG_BLOCK, SIGUSR1);
    sigset_t none = set_of(0);
    struct epoll_event event;
    raise(SIGUSR1);
    SHOW(ppoll(&(struct pollfd){ends[1], POLLOUT}, 1, NULL, &none));
    SHOW(caught[SIGUSR1]);
    raise(SIGUSR1);
    SHOW(ppoll(NULL, 0, NULL, &none));
    SHOW(caught[SIGUSR1]);
    raise(SIGUSR1);
    SHOW(ppoll(NULL, 0, &(struct timespec){0}, &none));
    SHOW(caught[SIGUSR1]);
    raise(SIGUSR1);
    SHOW(pselect(0, NULL, NULL, NULL, NULL, &none));
    SHOW(caught[SIGUSR1]);
    raise(SIGUSR1);
    SHOW(epoll_pwait(watching(ends[0], EPOLLIN), &event, 1, -1, &none));
    SHOW(caught[SIGUSR1]);
    raise(SIGUSR1);
    SHOW(caught[SIGUSR1]);
}

CASE(level_edge_and_oneshot) {
    pipe(ends);
    int level = watching(ends[0], EPOLLIN), edge = watching(ends[0], EPOLLIN | EPOLLET),
        once = watching(ends[0], EPOLLIN | EPOLLONESHOT);
    READY(level);
    READY(edge);
    READY(once);
    put(ends[1], "ab");
    READY(level);
    READY(edge);
    READY(once);
    get(ends[0], 1);
    READY(level);
    READY(edge);
    READY(once);
    get(ends[0], 1);
    put(ends[1], "c");
    READY(edge);
    READY(once);
    control(edge, EPOLL_CTL_MOD, ends[0], EPOLLIN | EPOLLET, 2);
    READY(edge);
    control(once, EPOLL_CTL_MOD, ends[0], EPOLLIN | EPOLLONESHOT, 2);
    READY(once);
    get(ends[0], 1);
    put(ends[1], "d");
    get(ends[0], 1);
    READY(edge);
    close(ends[1]);
    READY(level);
    READY(edge);
    READY(edge);
    READY(once);
}

CASE(edges_of_sockets) {
    socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends);
    int epoll = watching(ends[0], EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET);
    READY(epoll);
    READY(epoll);
    put(ends[1], "a");
    READY(epoll);
    put(ends[1], "b");
    READY(epoll);
    get(ends[0], 9);
    READY(epoll);
    while (write(ends[0], buffer, 30000) > 0) {}
    READY(epoll);
    while (get(ends[1], 60000) > 0) {}
    READY(epoll);
    shutdown(ends[1], SHUT_WR);
    READY(epoll);
    close(ends[1]);
    READY(epoll);
    READY(epoll);
}

CASE(edges_of_eventfd) {
    int fd = eventfd(0, 0), in = watching(fd, EPOLLIN | EPOLLET),
        out = watching(fd, EPOLLOUT | EPOLLET);
    READY(out);
    eventfd_write(fd, 1);
    READY(in);
    eventfd_write(fd, 1);
    READY(in);
    READY(in);
    READY(out);
    get(fd, 8);
    READY(in);
    READY(out);
}

CASE(fairness) {
    int epoll = epoll_create(1);
    for (int tag = 0; tag < 3; tag++) control(epoll, EPOLL_CTL_ADD, eventfd(1, 0), EPOLLIN, tag);
    for (int i = 0; i < 4; i++) report(__LINE__, epoll, 2, 0);
}

CASE(order_of_events) {
    int epoll = epoll_create(1), counters[3];
    for (int tag = 0; tag < 3; tag++)
        control(epoll, EPOLL_CTL_ADD, counters[tag] = eventfd(0, 0), EPOLLIN | EPOLLET, tag);
    MUST(socketpair(AF_UNIX, SOCK_STREAM, 0, ends));
    control(epoll, EPOLL_CTL_ADD, ends[0], EPOLLIN, 3);
    eventfd_write(counters[2], 1), put(ends[1], "x");
    eventfd_write(counters[0], 1), eventfd_write(counters[2], 1);
    READY(epoll);
    eventfd_write(counters[1], 1), eventfd_write(counters[0], 1);
    report(__LINE__, epoll, 2, 0);
    control(epoll, EPOLL_CTL_MOD, counters[2], EPOLLIN, 2);
    READY(epoll);
}

CASE(remaining_time_of_ppoll) {
    struct timespec timeout = {0, MS};
    SHOW(syscall(SYS_ppoll, NULL, 0, &timeout, NULL, 8));
    SHOW(timeout.tv_nsec);
}

CASE(nested) {
    pipe(ends);
    int inner = watching(ends[0], EPOLLIN), outer = watching(inner, EPOLLIN | EPOLLET);
    READY(outer);
    SHOW(events(inner));
    pid_t child = CHILD(nap(); put(ends[1], "x"));
    report(__LINE__, outer, 8, -1);
    reap(child);
    SHOW(events(inner));
    READY(outer);
    get(ends[0], 1);
    SHOW(events(inner));
    SHOW(control(inner, EPOLL_CTL_ADD, outer, EPOLLIN, 0));
    control(inner, EPOLL_CTL_ADD, eventfd(1, 0), EPOLLIN, 2);
    READY(outer);
}

CASE(closed_descriptors) {
    int fd = eventfd(1, 0), epoll = watching(fd, EPOLLIN), copy = dup(fd);
    close(fd);
    READY(epoll);
    SHOW(control(epoll, EPOLL_CTL_DEL, fd, 0, 0));
    SHOW(control(epoll, EPOLL_CTL_DEL, copy, 0, 0));
    SHOW(eventfd(1, 0) == fd);
    SHOW(control(epoll, EPOLL_CTL_ADD, fd, EPOLLIN, 2));
    close(copy);
    READY(epoll);
    reap(CHILD(control(epoll, EPOLL_CTL_DEL, fd, 0, 0)));
    READY(epoll);
    CHILD(nap(); control(epoll, EPOLL_CTL_ADD, fd, EPOLLIN, 3));
    report(__LINE__, epoll, 8, -1);
}

CASE(errors) {
    int fd = eventfd(0, 0), epoll = watching(fd, EPOLLIN);
    struct epoll_event event;
    TRY(epoll_create(0));
    TRY(epoll_create1(1));
    SHOW(epoll_wait(epoll, &event, 0, 0));
    SHOW(epoll_wait(fd, &event, 1, 0));
    SHOW(control(epoll, EPOLL_CTL_ADD, fd, EPOLLIN, 0));
    SHOW(control(epoll, EPOLL_CTL_MOD, dup(fd), EPOLLIN, 0));
    SHOW(control(epoll, EPOLL_CTL_ADD, epoll, EPOLLIN, 0));
    SHOW(control(epoll, 9, fd, EPOLLIN, 0));
    SHOW(control(epoll, EPOLL_CTL_ADD, file_with("f", ""), EPOLLIN, 0));
    SHOW(control(epoll, EPOLL_CTL_MOD, fd, EPOLLIN | EPOLLEXCLUSIVE, 0));
    SHOW(control(epoll, EPOLL_CTL_ADD, open("/dev/null", O_RDONLY), EPOLLIN, 0));
    SHOW(get(epoll, 8));
}
