// Unix sockets and the passing of descriptors.

#include "cases.h"
#include <sys/socket.h>
#include <sys/un.h>

static int ends[2];

static struct sockaddr *named(const char *path) {
    static struct sockaddr_un address = {AF_UNIX};
    strncpy(address.sun_path, path, sizeof address.sun_path - 1);
    return (struct sockaddr *)&address;
}
#define NAME(path) named(path), sizeof(struct sockaddr_un)

static int bound(int type, const char *path) {
    int fd = socket(AF_UNIX, type, 0);
    MUST(bind(fd, NAME(path)));
    return fd;
}

static long send_descriptor(int socket, const char *text, int fd) {
    struct {
        struct cmsghdr header;
        int fd;
    } control = {{CMSG_LEN(sizeof fd), SOL_SOCKET, SCM_RIGHTS}, fd};
    return sendmsg(socket,
                   &(struct msghdr){NULL, 0, &(struct iovec){(void *)text, strlen(text)}, 1,
                                    &control, sizeof control},
                   0);
}

static int receive_descriptor(int socket, size_t capacity, int flags) {
    struct {
        struct cmsghdr header;
        int fd;
    } control = {.fd = -1};
    struct msghdr message = {NULL, 0, &(struct iovec){buffer, 99}, 1, &control, capacity};
    DATA(recvmsg(socket, &message, flags));
    SHOW(message.msg_flags);
    SHOW(message.msg_controllen);
    return control.fd;
}

CASE(paths) {
    int listener = bound(SOCK_STREAM, "s"), fd = socket(AF_UNIX, SOCK_STREAM, 0);
    struct sockaddr_un address;
    struct ucred peer;
    socklen_t len = sizeof address;
    file_with("f", "");
    SHOW(get(fd, 1));
    SHOW(put(fd, "x"));
    SHOW(listen(fd, 1));
    SHOW(bind(fd, NAME("s")));
    TRY(open("s", O_RDONLY));
    SHOW(connect(fd, NAME("none")));
    SHOW(connect(fd, NAME("f")));
    SHOW(connect(fd, NAME("s")));
    listen(listener, 1);
    SHOW(connect(socket(AF_UNIX, SOCK_DGRAM, 0), NAME("s")));
    SHOW(connect(socket(AF_UNIX, SOCK_SEQPACKET, 0), NAME("s")));
    rename("s", "moved");
    SHOW(connect(fd, NAME("moved")));
    SHOW(connect(fd, NAME("moved")));
    put(fd, "early");
    int accepted = accept(listener, (struct sockaddr *)&address, &len);
    SHOW(len);
    DATA(get(accepted, 9));
    len = sizeof address;
    getpeername(fd, (struct sockaddr *)&address, &len);
    say("%s %d", address.sun_path, len);
    getsockopt(accepted, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer});
    SHOW(peer.pid == getpid());
    SHOW(peer.uid == geteuid());
    close(listener);
    SHOW(connect(socket(AF_UNIX, SOCK_STREAM, 0), NAME("moved")));
}

CASE(backlog) {
    int listener = bound(SOCK_STREAM, "s");
    listen(listener, 1);
    for (int i = 0; i < 3; i++)
        SHOW(connect(socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0), NAME("s")));
    CHILD(nap(); accept(listener, NULL, NULL));
    SHOW(connect(socket(AF_UNIX, SOCK_STREAM, 0), NAME("s")));
}

CASE(automatic_names) {
    int fd = socket(AF_UNIX, SOCK_DGRAM, 0);
    struct sockaddr_un address = {AF_UNIX};
    socklen_t len = sizeof address;
    SHOW(bind(fd, (struct sockaddr *)&address, 2));
    getsockname(fd, (struct sockaddr *)&address, &len);
    SHOW(len);
    SHOW(bind(socket(AF_UNIX, SOCK_DGRAM, 0), (struct sockaddr *)&address, len));
    SHOW(sendto(socket(AF_UNIX, SOCK_DGRAM, 0), "x", 1, 0, (struct sockaddr *)&address, len));
    DATA(recvfrom(fd, buffer, 9, MSG_DONTWAIT, (struct sockaddr *)&address, &len));
    SHOW(len);
}

CASE(closing) {
    handle(SIGPIPE, count_signal, 0);
    for (int i = 0; i < 2; i++) {
        int type = i ? SOCK_SEQPACKET : SOCK_STREAM;
        socketpair(AF_UNIX, type, 0, ends);
        put(ends[1], "ab");
        put(ends[1], "cd");
        close(ends[1]);
        SHOW(events(ends[0]));
        DATA(get(ends[0], 3));
        DATA(get(ends[0], 3));
        SHOW(get(ends[0], 3));
        SHOW(put(ends[0], "x"));
        socketpair(AF_UNIX, type, 0, ends);
        put(ends[0], "unread");
        close(ends[1]);
        SHOW(events(ends[0]));
        SHOW(get(ends[0], 1));
        SHOW(get(ends[0], 1));
        socketpair(AF_UNIX, type, 0, ends);
        shutdown(ends[1], SHUT_RD);
        SHOW(events(ends[0]));
        SHOW(events(ends[1]));
        SHOW(send(ends[0], "x", 1, MSG_NOSIGNAL));
        SHOW(put(ends[1], "x"));
        if (!i) SHOW(caught[SIGPIPE]);
    }
}

CASE(datagrams) {
    int server = bound(SOCK_DGRAM | SOCK_NONBLOCK, "server"),
        client = bound(SOCK_DGRAM | SOCK_NONBLOCK, "client");
    struct sockaddr_un from;
    SHOW(put(client, "x"));
    SHOW(connect(client, NAME("server")));
    put(client, "first");
    put(client, "second");
    DATA(recvfrom(server, buffer, 3, 0, (struct sockaddr *)&from, &(socklen_t){sizeof from}));
    say("%s", from.sun_path);
    DATA(get(server, 9));
    SHOW(shutdown(client, SHUT_WR));
    SHOW(put(client, "x"));
    SHOW(get(server, 9));
    SHOW(events(server));
    client = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    connect(client, NAME("server"));
    while (write(client, buffer, 10000) > 0) {}
    SHOW(errno);
    close(server);
    SHOW(put(client, "x"));
    SHOW(put(client, "x"));
}

CASE(passing_descriptors) {
    int pipe_ends[2];
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    reap(CHILD(int fd = file_with("f", "012345"); get(fd, 2); put(ends[1], "a");
               send_descriptor(ends[1], "b", fd); put(ends[1], "c")));
    int fd = receive_descriptor(ends[0], 24, MSG_CMSG_CLOEXEC);
    SHOW(fcntl(fd, F_GETFD));
    DATA(get(fd, 9));
    receive_descriptor(ends[0], 24, 0);
    SHOW(send_descriptor(ends[1], "x", 999));
    pipe(pipe_ends);
    send_descriptor(ends[1], "d", pipe_ends[1]);
    close(pipe_ends[1]);
    SHOW(events(pipe_ends[0]));
    receive_descriptor(ends[0], 0, 0);
    SHOW(events(pipe_ends[0]));
    send_descriptor(ends[1], "e", fd);
    put(ends[1], "f");
    shutdown(ends[1], SHUT_WR);
    receive_descriptor(ends[0], 24, MSG_WAITALL);
    pipe(pipe_ends);
    send_descriptor(ends[0], "g", pipe_ends[1]);
    close(pipe_ends[1]);
    close(ends[1]);
    SHOW(events(pipe_ends[0]));
}
