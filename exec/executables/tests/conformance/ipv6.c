// The address `::1`, and how IPv6 sockets share ports with IPv4.

#include "cases.h"
#include <arpa/inet.h>
#include <ifaddrs.h>
#include <netdb.h>

#define MAPPED "::ffff:127.0.0.1"

// Calls `bind` or `connect` with a numeric address of either family.
static int apply(int (*call)(), int fd, const char *host, int port) {
    struct sockaddr_in ipv4 = {AF_INET, htons(port)};
    struct sockaddr_in6 ipv6 = {AF_INET6, htons(port)};
    if (inet_pton(AF_INET, host, &ipv4.sin_addr)) return call(fd, &ipv4, sizeof ipv4);
    inet_pton(AF_INET6, host, &ipv6.sin6_addr);
    return call(fd, &ipv6, sizeof ipv6);
}
#define BIND(...) apply((int (*)())bind, __VA_ARGS__)
#define CONNECT(...) apply((int (*)())connect, __VA_ARGS__)

static void set_option(int fd, int name, int value) {
    MUST(setsockopt(fd, IPPROTO_IPV6, name, &value, sizeof value));
}

static int socket_for(const char *host, int type, int is_ipv6_only) {
    if (!strchr(host, ':')) return MUST(socket(AF_INET, type, 0));
    int fd = MUST(socket(AF_INET6, type, 0));
    set_option(fd, IPV6_V6ONLY, is_ipv6_only);
    return fd;
}

static int port_of(int fd) {
    struct sockaddr_in6 address;
    MUST(getsockname(fd, (void *)&address, &(socklen_t){sizeof address}));
    return ntohs(address.sin6_port);
}

static void show_host(void *address) {
    char host[64] = "";
    getnameinfo(address, sizeof(struct sockaddr_in6), host, sizeof host, NULL, 0, NI_NUMERICHOST);
    say("  %s", host);
}

static void show_ends(int fd) {
    struct sockaddr_in6 address;
    if (!getsockname(fd, (void *)&address, &(socklen_t){sizeof address})) show_host(&address);
    if (!getpeername(fd, (void *)&address, &(socklen_t){sizeof address})) show_host(&address);
}

// Returns a port that is free in both families.
static int free_port(int type) {
    int fd = socket_for("::", type, 0);
    MUST(BIND(fd, "::", 0));
    int port = port_of(fd);
    close(fd);
    return port;
}

static const struct end {
    const char *host;
    int is_ipv6_only;
} ENDS[] = {{"::"}, {"::", 1}, {"::1"}, {MAPPED}, {"::ffff:0.0.0.0"}, {"0.0.0.0"}, {"127.0.0.1"}, {}};

static void for_each_pair(int type, void (*try)(int bound, int other, const char *host)) {
    for (const struct end *a = ENDS; a->host; a++) {
        for (const struct end *b = ENDS; b->host; b++) {
            int bound = socket_for(a->host, type, a->is_ipv6_only);
            int other = socket_for(b->host, type, b->is_ipv6_only);
            say("%s %d and %s %d", a->host, a->is_ipv6_only, b->host, b->is_ipv6_only);
            MUST(BIND(bound, a->host, free_port(type)));
            try(bound, other, b->host);
            close(other);
            close(bound);
        }
    }
}

static void try_bind(int bound, int other, const char *host) {
    SHOW(BIND(other, host, port_of(bound)));
}

CASE(conflicts) {
    for_each_pair(SOCK_STREAM, try_bind);
    for_each_pair(SOCK_DGRAM, try_bind);
}

static void try_connect(int bound, int other, const char *host) {
    MUST(listen(bound, 1));
    if (SHOW(CONNECT(other, host, port_of(bound)))) return;
    int accepted = MUST(accept(bound, NULL, NULL));
    show_ends(accepted);
    MUST(put(other, "text"));
    DATA(get(accepted, 9));
}

CASE(connections) { for_each_pair(SOCK_STREAM, try_connect); }

CASE(source_of_the_other_family) {
    int ipv6 = socket_for("::", SOCK_DGRAM, 0);
    int ipv4 = socket_for("::", SOCK_DGRAM, 0);
    SHOW(BIND(ipv6, "2001:db8::1", 0));
    SHOW(BIND(ipv6, "::1", 0));
    SHOW(CONNECT(ipv6, MAPPED, 9));
    SHOW(BIND(ipv4, MAPPED, 0));
    SHOW(CONNECT(ipv4, "::1", 9));
}

// `getaddrinfo` finds the source for each of its results in this way.
CASE(disconnect_resets_the_source) {
    int fd = socket_for("::", SOCK_DGRAM, 0);
    for (int i = 0; i < 3; i++) {
        SHOW(CONNECT(fd, i % 2 ? "127.0.0.1" : "::1", 9));
        show_ends(fd);
        SHOW(connect(fd, &(struct sockaddr){AF_UNSPEC}, sizeof(struct sockaddr)));
        show_ends(fd);
    }
}

CASE(time_wait) {
    int port = free_port(SOCK_STREAM);
    int listener = socket_for("::", SOCK_STREAM, 0);
    int client = socket_for("::", SOCK_STREAM, 0);
    MUST(BIND(listener, "::1", port));
    MUST(listen(listener, 1));
    MUST(CONNECT(client, "::1", port));
    close(MUST(accept(listener, NULL, NULL)));
    SHOW(get(client, 1));
    close(client);
    close(listener);
    SHOW(BIND(socket_for("::", SOCK_STREAM, 1), "::", port));
    SHOW(BIND(socket(AF_INET, SOCK_STREAM, 0), "127.0.0.1", port));
}

CASE(datagrams) {
    int receiver = socket_for("::", SOCK_DGRAM, 0);
    int sender = socket_for("::", SOCK_DGRAM, 0);
    struct sockaddr_in6 source;
    long control[32];
    struct iovec part = {buffer, sizeof buffer};
    struct msghdr message = {&source, sizeof source, &part, 1, control, sizeof control};
    set_option(receiver, IPV6_RECVPKTINFO, 1);
    set_option(receiver, IPV6_RECVHOPLIMIT, 1);
    set_option(receiver, IPV6_RECVTCLASS, 1);
    set_option(sender, IPV6_UNICAST_HOPS, 7);
    set_option(sender, IPV6_TCLASS, 32);
    MUST(BIND(receiver, "::", 0));
    MUST(CONNECT(sender, "::1", port_of(receiver)));
    SHOW(write(sender, buffer, 65528));
    SHOW(write(sender, buffer, 65527));
    SHOW(recvmsg(receiver, &message, 0));
    show_host(&source);
    for (struct cmsghdr *it = CMSG_FIRSTHDR(&message); it; it = CMSG_NXTHDR(&message, it))
        for (int at = 0; CMSG_LEN(at) < it->cmsg_len; at += sizeof(int))
            say("%d %d %#x", it->cmsg_level, it->cmsg_type, *(int *)(CMSG_DATA(it) + at));
    close(receiver);
    SHOW(put(sender, "x"));
    SHOW(get(sender, 1));
}

CASE(interface) {
    struct ifaddrs *it;
    for (MUST(getifaddrs(&it)); it; it = it->ifa_next) {
        struct sockaddr_in6 *address = (void *)it->ifa_addr;
        if (!address || address->sin6_family != AF_INET6) continue;
        if (!IN6_IS_ADDR_LOOPBACK(&address->sin6_addr)) continue;
        say("%s", it->ifa_name);
        show_host(it->ifa_netmask);
    }
    SHOW(system("grep '^0*1 ' /proc/net/if_inet6"));
}
