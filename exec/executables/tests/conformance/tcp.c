// TCP, within one machine and between two.

#include "peers.h"
#include <sys/epoll.h>

static int listener;

// Returns the port of the server's listener.
static int listen_on_server(void) {
    if (is_server) MUST(listen(listener = bound_socket(SOCK_STREAM), 8));
    int port = meet(is_server ? port_of(listener) : 0);
    return is_server ? port_of(listener) : port;
}

static int connection(void) {
    int port = listen_on_server(),
        fd = MUST(is_server ? accept(listener, NULL, NULL) : socket(AF_INET, SOCK_STREAM, 0));
    if (!is_server) MUST(connect_to(fd, port));
    handle(SIGPIPE, count_signal, 0);
    meet(0);
    return fd;
}

static int peer_port(int fd) {
    struct sockaddr_in address;
    return getpeername(fd, (struct sockaddr *)&address, &(socklen_t){sizeof address})
               ? -1
               : ntohs(address.sin_port);
}

static void await_bytes(int fd, int count) {
    while (readable_bytes(fd) < count) nap();
}

static void show_reset(int fd) {
    await(fd, 0);
    // getpeername takes the lock of the socket, so it waits until the whole reset is processed.
    TRY(peer_port(fd));
    SHOW(events(fd));
}

CASE(unconnected) {
    if (is_server) return;
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    handle(SIGPIPE, count_signal, 0);
    SHOW(events(fd));
    SHOW(get(fd, 1));
    SHOW(put(fd, "x"));
    SHOW(caught[SIGPIPE]);
    SHOW(peer_port(fd));
    SHOW(port_of(fd));
    SHOW(accept(fd, NULL, NULL));
    SHOW(bind_to(fd, 0xc0000201, 0) && errno != EADDRNOTAVAIL);
    fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    SHOW(listen(fd, 1));
    SHOW(port_of(fd) > 0);
    SHOW(bind_to(fd, INADDR_ANY, 0));
    SHOW(events(fd));
    SHOW(get(fd, 1));
    SHOW(accept(fd, NULL, NULL));
    SHOW(accept4(fd, NULL, NULL, 1));
    SHOW(connect_to(fd, 1));
    SHOW(readable_bytes(fd));
    SHOW(shutdown(socket(AF_INET, SOCK_STREAM, 0), SHUT_RDWR));
    SHOW(listen(1, 1));
}

CASE(options) {
    if (is_server) return;
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    SHOW(set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 5));
    SHOW(option(fd, SOL_SOCKET, SO_KEEPALIVE));
    SHOW(set_option(fd, IPPROTO_TCP, TCP_NODELAY, 5));
    SHOW(option(fd, IPPROTO_TCP, TCP_NODELAY));
    SHOW(set_option(fd, SOL_SOCKET, SO_RCVBUF, 20000));
    SHOW(option(fd, SOL_SOCKET, SO_RCVBUF));
    SHOW(set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, 0));
    SHOW(set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, 999));
    SHOW(set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, -1));
    SHOW(set_timeout(fd, SO_RCVTIMEO, 1000000));
    SHOW(option(fd, SOL_SOCKET, SO_TYPE));
    SHOW(option(fd, SOL_SOCKET, SO_PROTOCOL));
    SHOW(option(fd, SOL_SOCKET, 999));
}

CASE(nonblocking_connect) {
    int port = listen_on_server(), fd;
    if (is_server) {
        await(listener, POLLIN);
        SHOW(events(listener));
        set_nonblocking(listener, 1);
        fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
        SHOW(fcntl(fd, F_GETFL));
        SHOW(fcntl(fd, F_GETFD));
    } else {
        fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
        SHOW(connect_to(fd, port));
        await(fd, POLLOUT);
        SHOW(events(fd));
        SHOW(option(fd, SOL_SOCKET, SO_ERROR));
        SHOW(connect_to(fd, port));
        SHOW(connect_to(fd, port));
        SHOW(get(fd, 1));
        SHOW(listen(fd, 1));
    }
    SHOW(meet(port_of(fd)) == peer_port(fd));
    meet(0);
}

CASE(refusal) {
    int closed = bound_socket(SOCK_STREAM), port = meet(port_of(closed)),
        fd = socket(AF_INET, SOCK_STREAM, 0);
    if (!is_server) {
        SHOW(connect_to(fd, port));
        SHOW(events(fd));
        SHOW(connect_to(fd, port));
        int other = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
        SHOW(connect_to(other, port));
        await(other, POLLOUT);
        SHOW(events(other));
        SHOW(peer_port(other));
        SHOW(option(other, SOL_SOCKET, SO_ERROR));
        SHOW(option(other, SOL_SOCKET, SO_ERROR));
        SHOW(events(other));
        SHOW(get(other, 1));
        SHOW(send(other, "x", 1, MSG_NOSIGNAL));
        SHOW(connect_to(other, port));
    }
    meet(0);
    listen(closed, 1);
    meet(0);
    if (!is_server) SHOW(connect_to(fd, port));
    meet(0);
}

CASE(receive_flags) {
    int fd = connection();
    if (is_server) {
        put(fd, "abc");
        meet(0);
        nap();
        put(fd, "def");
        meet(0);
        nap();
        put(fd, "ghijkl");
        return;
    }
    await_bytes(fd, 3);
    DATA(recv(fd, buffer, 9, MSG_PEEK));
    DATA(recv(fd, buffer, 9, MSG_PEEK | MSG_WAITALL | MSG_DONTWAIT));
    SHOW(recv(fd, buffer, 0, 0));
    meet(0);
    DATA(recv(fd, buffer, 6, MSG_PEEK | MSG_WAITALL));
    meet(0);
    DATA(recv(fd, buffer, 8, MSG_WAITALL));
    SHOW(recv(fd, NULL, 1, MSG_TRUNC));
    DATA(recv(fd, buffer, 9, MSG_WAITALL));
    SHOW(get(fd, 1));
}

CASE(half_close) {
    int fd = connection();
    if (is_server) {
        await(fd, POLLRDHUP);
        SHOW(events(fd));
        DATA(get(fd, 9));
        SHOW(get(fd, 9));
        meet(0);
        SHOW(put(fd, "reply"));
        SHOW(shutdown(fd, SHUT_WR));
        SHOW(events(fd));
    } else {
        put(fd, "ask");
        SHOW(shutdown(fd, SHUT_WR));
        SHOW(events(fd));
        SHOW(put(fd, "x"));
        SHOW(caught[SIGPIPE]);
        SHOW(shutdown(fd, 9));
        meet(0);
        await(fd, POLLRDHUP);
        SHOW(events(fd));
        DATA(get(fd, 9));
        SHOW(get(fd, 9));
        SHOW(peer_port(fd));
        SHOW(shutdown(fd, SHUT_RDWR));
    }
    meet(0);
}

CASE(shutdown_for_reading) {
    int fd = connection();
    if (!is_server) {
        SHOW(shutdown(fd, SHUT_RD));
        SHOW(events(fd));
        SHOW(get(fd, 1));
    }
    meet(0);
    if (is_server) {
        SHOW(events(fd));
        meet(SHOW(put(fd, "x")));
    } else if (meet(0) == 1) {
        await_bytes(fd, 1);
        DATA(get(fd, 9));
    }
    meet(0);
}

CASE(write_to_a_closed_peer) {
    int fd = connection();
    if (is_server) return;
    await(fd, POLLRDHUP);
    SHOW(events(fd));
    SHOW(put(fd, "x"));
    show_reset(fd);
    SHOW(get(fd, 1));
    SHOW(put(fd, "x"));
    SHOW(events(fd));
    SHOW(put(fd, "x"));
    SHOW(caught[SIGPIPE]);
}

CASE(long_write_to_a_closed_peer) {
    int fd = connection(), len = 64 << 20;
    if (is_server) return;
    await(fd, POLLRDHUP);
    SHOW(MUST(write(fd, calloc(len, 1), len)) < len);
    SHOW(put(fd, "x"));
}

CASE(write_to_a_peer_that_is_shut_down) {
    int fd = connection();
    if (is_server) {
        shutdown(fd, SHUT_RDWR);
        while (!(events(fd) & POLLERR)) nap();
    } else {
        await(fd, POLLRDHUP);
        SHOW(put(fd, "x"));
    }
    show_reset(fd);
    SHOW(option(fd, SOL_SOCKET, SO_ERROR));
    meet(0);
}

CASE(bad_address_consumes_nothing) {
    int fd = connection();
    put(fd, "abc");
    await_bytes(fd, 3);
    SHOW(recv(fd, (void *)8, 3, 0));
    DATA(recv(fd, buffer, 9, MSG_DONTWAIT));
    meet(0);
}

CASE(close_with_unread_data) {
    int fd = connection();
    if (is_server) return await(fd, POLLIN);
    put(fd, "x");
    show_reset(fd);
    SHOW(get(fd, 1));
    SHOW(events(fd));
    SHOW(get(fd, 1));
    SHOW(put(fd, "x"));
    SHOW(shutdown(fd, SHUT_WR));
    SHOW(connect_to(fd, 1));
}

CASE(abortive_close) {
    int fd = connection();
    if (is_server) {
        put(fd, "last");
        meet(0);
        setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
        return;
    }
    await_bytes(fd, 4);
    meet(0);
    show_reset(fd);
    SHOW(put(fd, "x"));
    SHOW(caught[SIGPIPE]);
    DATA(get(fd, 9));
    SHOW(put(fd, "x"));
    SHOW(get(fd, 1));
}

CASE(listener_closes_before_accept) {
    for (int uses_shutdown = 0; uses_shutdown < 2; uses_shutdown++) {
        int port = listen_on_server(), fd = socket(AF_INET, SOCK_STREAM, 0);
        if (is_server)
            await(listener, POLLIN);
        else
            MUST(connect_to(fd, port));
        meet(0);
        if (is_server && uses_shutdown) {
            SHOW(shutdown(listener, SHUT_RDWR));
            SHOW(events(listener));
            SHOW(accept(listener, NULL, NULL));
        } else if (is_server)
            close(listener);
        else {
            show_reset(fd);
            SHOW(get(fd, 1));
        }
        meet(0);
    }
}

CASE(timeouts) {
    int fd = connection();
    if (is_server) {
        set_timeout(listener, SO_RCVTIMEO, 5000);
        SHOW(accept(listener, NULL, NULL));
        meet(0);
        put(fd, "ab");
    } else {
        set_timeout(fd, SO_RCVTIMEO, 5000);
        SHOW(get(fd, 1));
        meet(0);
        await_bytes(fd, 2);
        DATA(recv(fd, buffer, 9, MSG_WAITALL));
        set_option(fd, SOL_SOCKET, SO_SNDBUF, 4096);
        set_timeout(fd, SO_SNDTIMEO, 20000);
        while (write(fd, buffer, sizeof buffer) > 0) {}
        SHOW(errno);
    }
    meet(0);
}

CASE(backpressure) {
    int fd = connection(), sent = 0, received = 0, wrong = 0;
    long len;
    if (is_server) {
        sent = meet(0);
        for (; (len = MUST(get(fd, 30000))); received += len)
            for (int i = 0; i < len; i++) wrong += buffer[i] != (char)((received + i) % 251);
        SHOW(received - sent);
        SHOW(wrong);
        return;
    }
    for (int i = 0; i < sizeof buffer; i++) buffer[i] = i % 251;
    set_option(fd, SOL_SOCKET, SO_SNDBUF, 16384);
    while ((len = send(fd, buffer + sent % 251, 10000, MSG_DONTWAIT)) > 0) sent += len;
    SHOW(len);
    meet(sent);
    int epoll = epoll_create1(0);
    epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLOUT | EPOLLET});
    SHOW(epoll_wait(epoll, &(struct epoll_event){0}, 1, -1));
    SHOW(write(fd, buffer + sent % 251, 60000));
}

static int with_option(int name) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    set_option(fd, SOL_SOCKET, name, 1);
    return fd;
}

CASE(address_reuse) {
    if (is_server) return;
    int a = with_option(SO_REUSEADDR), b = with_option(SO_REUSEADDR);
    bind_to(a, INADDR_LOOPBACK, 0);
    SHOW(bind_to(with_option(SO_KEEPALIVE), INADDR_ANY, port_of(a)));
    SHOW(bind_to(b, INADDR_LOOPBACK, port_of(a)));
    SHOW(listen(a, 1));
    SHOW(listen(b, 1));
    SHOW(bind_to(with_option(SO_REUSEADDR), INADDR_ANY, port_of(a)));
    a = with_option(SO_REUSEPORT), b = with_option(SO_REUSEPORT);
    bind_to(a, INADDR_ANY, 0);
    SHOW(listen(a, 1));
    SHOW(bind_to(b, INADDR_ANY, port_of(a)));
    SHOW(listen(b, 1));
}

CASE(port_of_an_accepted_connection) {
    int fd = connection(), port = port_of(fd);
    if (is_server) {
        close(listener);
        SHOW(bind_to(with_option(SO_KEEPALIVE), INADDR_ANY, port));
    }
    meet(0);
}

CASE(shared_port_outlives_its_first_listener) {
    int first = with_option(SO_REUSEPORT), second = with_option(SO_REUSEPORT);
    bind_to(first, INADDR_ANY, 0);
    listen(first, 1);
    bind_to(second, INADDR_ANY, port_of(first));
    listen(second, 1);
    close(first);
    SHOW(connect_to(socket(AF_INET, SOCK_STREAM, 0), meet(port_of(second))));
    meet(0);
}

// Closes a connection on one side first, and then tries to bind the server's port again.
static void rebind(int closes_first, int writes_late) {
    int fd = connection(), port = port_of(fd);
    if (!closes_first) get(fd, 1);
    if (!closes_first && writes_late) put(fd, "x"), await(fd, 0);
    close(fd);
    meet(0);
    if (!is_server) return;
    close(listener);
    // The last acknowledgement may still be in flight.
    for (int i = 0; i < 10; i++) nap();
    SHOW(bind_to(with_option(SO_KEEPALIVE), INADDR_ANY, port));
}

CASE(time_wait) {
    rebind(is_server, 0);
    rebind(!is_server, 0);
    rebind(is_server, 1);
}

CASE(time_wait_with_address_reuse) {
    if (is_server) MUST(listen(listener = with_option(SO_REUSEADDR), 1));
    int port = meet(is_server ? port_of(listener) : 0), fd = socket(AF_INET, SOCK_STREAM, 0);
    if (is_server) {
        port = port_of(listener);
        close(accept(listener, NULL, NULL));
        close(listener);
        SHOW(bind_to(fd, INADDR_ANY, port));
        SHOW(bind_to(with_option(SO_REUSEADDR), INADDR_ANY, port));
    } else {
        MUST(connect_to(fd, port));
    }
    meet(0);
}

CASE(full_backlog) {
    if (is_server) MUST(listen(listener = bound_socket(SOCK_STREAM), 0));
    int port = meet(is_server ? port_of(listener) : 0);
    int late = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    if (is_server)
        await(listener, POLLIN);
    else
        MUST(connect_to(socket(AF_INET, SOCK_STREAM, 0), port));
    meet(0);
    if (!is_server) {
        SHOW(connect_to(late, port));
        SHOW(poll(&(struct pollfd){late, POLLOUT}, 1, 100));
    }
    meet(0);
    if (is_server) {
        TRY(accept(listener, NULL, NULL));
    } else {
        await(late, POLLOUT);
        SHOW(events(late));
    }
    meet(0);
}

CASE(shared_port_spreads_connections) {
    int first = with_option(SO_REUSEPORT), second = with_option(SO_REUSEPORT);
    bind_to(first, INADDR_ANY, 0), bind_to(second, INADDR_ANY, port_of(first));
    listen(first, 99), listen(second, 99);
    int port = meet(port_of(first));
    for (int i = 0; i < 40 && !is_server; i++) connect_to(socket(AF_INET, SOCK_STREAM, 0), port);
    meet(0);
    if (is_server) SHOW(events(first) && events(second));
}
