// UDP, within one machine and between two.

#include "peers.h"

static long send_to(int fd, int port, const void *data, size_t len) {
    struct sockaddr_in address = address_of(other_host, port);
    return sendto(fd, data, len, 0, ADDRESS(address));
}

CASE(datagrams) {
    int fd = bound_socket(SOCK_DGRAM), port = meet(port_of(fd));
    struct sockaddr_in from;
    socklen_t len = sizeof from;
    struct msghdr message = {.msg_iov = &(struct iovec){buffer, 2}, .msg_iovlen = 1};
    SHOW(events(fd));
    SHOW(recv(fd, buffer, 9, MSG_DONTWAIT));
    meet(0);
    SHOW(send_to(fd, port, "hello", 5));
    DATA(recvfrom(fd, buffer, 9, MSG_PEEK, (struct sockaddr *)&from, &len));
    SHOW(len);
    SHOW(ntohs(from.sin_port) == port);
    SHOW(from.sin_addr.s_addr == other_host.s_addr);
    SHOW(readable_bytes(fd));
    SHOW(recv(fd, NULL, 0, MSG_PEEK | MSG_TRUNC));
    DATA(recvmsg(fd, &message, 0));
    SHOW(message.msg_flags);
    meet(0);
    SHOW(send_to(fd, port, "", 0));
    await(fd, POLLIN);
    SHOW(get(fd, 9));
    SHOW(events(fd));
    meet(0);
    SHOW(send_to(fd, port, buffer, 65507));
    SHOW(get(fd, sizeof buffer));
}

CASE(errors) {
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    SHOW(put(fd, "x"));
    SHOW(send_to(fd, 9, buffer, 65508));
    SHOW(send_to(fd, 0, "x", 1));
    SHOW(listen(fd, 1));
    SHOW(accept(fd, NULL, NULL));
    fd = bound_socket(SOCK_DGRAM);
    SHOW(bind_to(socket(AF_INET, SOCK_DGRAM, 0), INADDR_LOOPBACK, port_of(fd)));
    SHOW(set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1));
    set_timeout(fd, SO_RCVTIMEO, 2000);
    SHOW(get(fd, 1));
    // This is how programs wake a thread that is blocked on the socket.
    SHOW(shutdown(fd, SHUT_RD));
    SHOW(events(fd));
    SHOW(get(fd, 1));
}

CASE(connected) {
    int fd = bound_socket(SOCK_DGRAM), stranger = socket(AF_INET, SOCK_DGRAM, 0),
        port = meet(port_of(fd));
    SHOW(connect_to(fd, port));
    meet(0);
    SHOW(send_to(stranger, port, "stranger", 8));
    SHOW(port_of(stranger) > 0);
    SHOW(put(fd, "peer"));
    DATA(get(fd, 9));
    meet(0);
    SHOW(connect(fd, &(struct sockaddr){AF_UNSPEC}, sizeof(struct sockaddr)));
    SHOW(put(fd, "x"));
}

CASE(refusal) {
    // A socket that is connected elsewhere reserves the port, but does not receive.
    int closed = bound_socket(SOCK_DGRAM), fd = socket(AF_INET, SOCK_DGRAM, 0);
    connect_to(closed, 9);
    connect_to(fd, meet(port_of(closed)));
    SHOW(put(fd, "x"));
    await(fd, 0);
    SHOW(events(fd));
    SHOW(get(fd, 1));
    SHOW(events(fd));
    SHOW(put(fd, "x"));
    await(fd, 0);
    SHOW(put(fd, "x"));
    meet(0);
}

CASE(batches) {
    int fd = bound_socket(SOCK_DGRAM), received = 0;
    struct iovec part = {buffer, 3};
    struct mmsghdr messages[4] = {[0 ... 3] = {{.msg_iov = &part, .msg_iovlen = 1}}};
    connect_to(fd, meet(port_of(fd)));
    meet(0);
    SHOW(sendmmsg(fd, messages, 3, 0));
    SHOW(messages[2].msg_len);
    while (received < 3) received += MUST(recvmmsg(fd, messages, 4, MSG_WAITFORONE, NULL));
    SHOW(received);
    meet(0);
}

CASE(errors_without_a_connection) {
    int closed = bound_socket(SOCK_DGRAM), fd = bound_socket(SOCK_DGRAM), port = port_of(closed);
    close(closed);
    port = meet(port);
    if (!is_server) {
        set_option(fd, IPPROTO_IP, IP_RECVERR, 1);
        send_to(fd, port, "x", 1);
        SHOW(get(fd, 1));
    }
    meet(0);
}

static void show_control(int fd, int capacity) {
    long space[64] = {0};
    struct msghdr message = {.msg_control = space, .msg_controllen = capacity};
    MUST(recvmsg(fd, &message, MSG_PEEK));
    say("flags %#x, length %ld", message.msg_flags, message.msg_controllen);
    for (struct cmsghdr *it = CMSG_FIRSTHDR(&message); it; it = CMSG_NXTHDR(&message, it)) {
        unsigned *data = (void *)CMSG_DATA(it);
        say("level %d, type %d, length %ld", it->cmsg_level, it->cmsg_type, it->cmsg_len);
        if (it->cmsg_level == SOL_SOCKET)
            SHOW(labs(data[0] - time(NULL)) < 600);
        else if (it->cmsg_type == IP_ORIGDSTADDR)
            SHOW(ntohs(data[0] >> 16) == port_of(fd));
        else
            for (int i = 0; CMSG_LEN(4 * i) < it->cmsg_len; i++) say("  %08x", data[i]);
    }
}

static long send_with(int fd, int port, int level, int type, void *data, int len) {
    struct cmsghdr space[4] = {{CMSG_LEN(len), level, type}};
    struct sockaddr_in to = address_of((struct in_addr){inet_addr("127.0.0.2")}, port);
    memcpy(CMSG_DATA(space), data, len);
    return sendmsg(fd, &(struct msghdr){&to, sizeof to, NULL, 0, space, CMSG_SPACE(len)}, 0);
}

static void show_sender(int fd) {
    struct sockaddr_in from;
    MUST(recvfrom(fd, buffer, 9, 0, (void *)&from, &(socklen_t){sizeof from}));
    say("from %s", inet_ntoa(from.sin_addr));
}

CASE(control_messages) {
    int fd = bound_socket(SOCK_DGRAM), port = port_of(fd);
    int names[] = {IP_PKTINFO, IP_RECVTTL, IP_RECVTOS, IP_RECVORIGDSTADDR, IP_TTL, IP_TOS};
    for (int i = 0; i < 6; i++) SHOW(set_option(fd, IPPROTO_IP, names[i], 8));
    SHOW(set_option(fd, SOL_SOCKET, SO_TIMESTAMP, 1));
    struct in_pktinfo info = {0, {inet_addr("127.0.0.3")}};
    SHOW(send_with(fd, port, IPPROTO_IP, IP_PKTINFO, &info, sizeof info));
    show_control(fd, 512), show_control(fd, 52), show_control(fd, 8), show_sender(fd);
    for (int i = 4; i < 6; i++) {
        SHOW(send_with(fd, port, IPPROTO_IP, names[i], &(int){256}, 4));
        SHOW(send_with(fd, port, IPPROTO_IP, names[i], &(int){16}, 4));
        show_control(fd, 512), show_sender(fd);
    }
    SHOW(send_with(fd, port, IPPROTO_IP, IP_PKTINFO, &info, 4));
    SHOW(send_with(fd, port, IPPROTO_IP, IP_PKTINFO, &(struct in_pktinfo){999999}, sizeof info));
}

CASE(packet_info_of_ipv6) {
    int fd = MUST(socket(AF_INET6, SOCK_DGRAM, 0)), other = bound_socket(SOCK_DGRAM);
    struct in6_pktinfo info = {0};
    inet_pton(AF_INET6, "::ffff:127.0.0.3", &info.ipi6_addr);
    SHOW(set_option(fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, 1));
    SHOW(set_option(fd, IPPROTO_IPV6, IPV6_RECVHOPLIMIT, 1));
    SHOW(set_option(fd, IPPROTO_IP, IP_PKTINFO, 1));
    SHOW(set_option(fd, SOL_SOCKET, SO_TIMESTAMPNS, 1));
    SHOW(send_with(fd, port_of(other), IPPROTO_IPV6, IPV6_PKTINFO, &info, sizeof info));
    show_sender(other);
    SHOW(send_with(other, port_of(fd), IPPROTO_IP, IP_TTL, &(int){9}, 4));
    show_control(fd, 512);
}

// A DNS server replies from the address at which it has received the request.
CASE(reply_with_packet_info) {
    int fd = bound_socket(SOCK_DGRAM), client = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in from;
    long space[8];
    struct msghdr message = {&from, sizeof from, &(struct iovec){buffer, 4}, 1, space, sizeof space};
    set_option(fd, IPPROTO_IP, IP_PKTINFO, 1);
    connect_to(client, meet(port_of(fd)));
    put(client, "ping");
    SHOW(recvmsg(fd, &message, 0));
    struct in_pktinfo *info = (void *)CMSG_DATA(CMSG_FIRSTHDR(&message));
    SHOW(meet(info->ipi_addr.s_addr) == other_host.s_addr);
    SHOW(sendmsg(fd, &message, 0));
    DATA(get(client, 9));
}
