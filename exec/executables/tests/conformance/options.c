// Options of sockets and descriptors that servers set or query.

#include "peers.h"
#include <linux/sockios.h>
#include <netinet/udp.h>

#define READ_BACK(level, name)                                                                     \
    SHOW(option(fd, level, name)), SHOW(set_option(fd, level, name, 1)),                           \
        SHOW(option(fd, level, name))

CASE(read_back) {
    int fd = MUST(socket(AF_INET6, SOCK_DGRAM, 0));
    READ_BACK(SOL_SOCKET, SO_RCVLOWAT);
    READ_BACK(IPPROTO_IP, IP_PKTINFO);
    READ_BACK(IPPROTO_IP, IP_MULTICAST_TTL);
    READ_BACK(IPPROTO_IP, IP_MULTICAST_LOOP);
    READ_BACK(IPPROTO_IPV6, IPV6_RECVPKTINFO);
    READ_BACK(IPPROTO_IPV6, IPV6_RECVTCLASS);
    READ_BACK(IPPROTO_IPV6, IPV6_DONTFRAG);
    READ_BACK(IPPROTO_IPV6, IPV6_MULTICAST_LOOP);
    SHOW(set_option(fd, IPPROTO_UDP, UDP_GRO, 1));
    SHOW(set_option(fd, SOL_SOCKET, SO_INCOMING_CPU, 0));
    SHOW(setsockopt(fd, IPPROTO_IP, IP_MULTICAST_TTL, &(char){7}, 1));
    SHOW(option(fd, IPPROTO_IP, IP_MULTICAST_TTL));
    SHOW(option(fd, IPPROTO_IP, IP_MTU));
    SHOW(option(fd, SOL_SOCKET, SO_SNDLOWAT));
}

CASE(privileged) {
    drop_privileges();
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    SHOW(set_option(fd, SOL_SOCKET, SO_MARK, 1));
    SHOW(set_option(fd, SOL_SOCKET, SO_RCVBUFFORCE, 9999));
    READ_BACK(IPPROTO_IP, IP_FREEBIND);
    SHOW(bind_to(fd, 0xc0000263, 0));
    SHOW(setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, "none", 4));
    SHOW(setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, "reno", 4));
    SHOW(getsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, buffer, &(socklen_t){16}));
    show_data(16);
}

static struct tcp_info info_of(int fd) {
    struct tcp_info info;
    MUST(getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &(socklen_t){sizeof info}));
    return info;
}

CASE(tcp_info) {
    int listener = bound_socket(SOCK_STREAM), fd = socket(AF_INET, SOCK_STREAM, 0), count = 9;
    listen(listener, 5);
    SHOW(info_of(fd).tcpi_state);
    connect_to(fd, port_of(listener));
    await(listener, POLLIN);
    struct tcp_info info = info_of(listener);
    say("state %d, %d of %d", info.tcpi_state, info.tcpi_unacked, info.tcpi_sacked);
    SHOW(info_of(fd).tcpi_state);
    SHOW(sockatmark(fd));
    SHOW(ioctl(fd, SIOCOUTQNSD, &count) ?: count);
    SHOW(option(fd, IPPROTO_IP, IP_MTU) >= 1280);
    close(accept(listener, NULL, NULL));
    await(fd, POLLIN);
    SHOW(info_of(fd).tcpi_state);
    SHOW(option(bound_socket(SOCK_DGRAM), IPPROTO_TCP, TCP_INFO));
}

CASE(descriptors) {
    int fd = bound_socket(SOCK_DGRAM);
    SHOW(fcntl(fd, F_SETOWN_EX, &(struct f_owner_ex){F_OWNER_PID, getpid()}));
    SHOW(fcntl(fd, F_GETOWN) == getpid());
    SHOW(fcntl(fd, F_GETSIG));
    SHOW(fcntl(fd, F_GETLEASE));
    SHOW(fcntl(fd, F_GETPIPE_SZ));
}
