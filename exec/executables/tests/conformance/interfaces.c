// Network interfaces, netlink, socket tables and IPv6 sockets. No case needs an IPv6 address.

#include "cases.h"
#include <arpa/inet.h>
#include <ifaddrs.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <sys/un.h>

#define ADDRESS(address) (struct sockaddr *)&(address), sizeof(address)
#define OUT(address) (struct sockaddr *)&(address), &(socklen_t){sizeof(address)}

static struct sockaddr_in6 address6(const char *text, in_port_t port) {
    struct sockaddr_in6 address = {AF_INET6, port};
    inet_pton(AF_INET6, text, &address.sin6_addr);
    return address;
}

static void show_address(struct sockaddr_in6 address) {
    say("%d %s", address.sin6_family, inet_ntop(AF_INET6, &address.sin6_addr, buffer, 64));
}

// Binds a socket to `::`, and returns the IPv4 loopback address with its port.
static struct sockaddr_in bind_any(int fd, int is_ipv6_only) {
    struct sockaddr_in6 address = address6("::", 0);
    MUST(setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &is_ipv6_only, sizeof(int)));
    MUST(bind(fd, ADDRESS(address)));
    MUST(getsockname(fd, OUT(address)));
    show_address(address);
    return (struct sockaddr_in){AF_INET, address.sin6_port, {htonl(INADDR_LOOPBACK)}};
}

CASE(loopback) {
    struct ifaddrs *all;
    MUST(getifaddrs(&all));
    for (; all; all = all->ifa_next) {
        struct sockaddr_in *address = (void *)all->ifa_addr, *netmask = (void *)all->ifa_netmask;
        if (!address || address->sin_family != AF_INET) continue;
        if (address->sin_addr.s_addr != htonl(INADDR_LOOPBACK)) continue;
        say("%s %s %#x", all->ifa_name, inet_ntoa(netmask->sin_addr), all->ifa_flags);
    }
    say("%s", if_indextoname(if_nametoindex("lo"), buffer));
}

CASE(link_request) {
    int fd = MUST(socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE));
    struct nlmsghdr *response = (void *)buffer;
    struct {
        struct nlmsghdr header;
        struct ifinfomsg link;
    } request = {{sizeof request, RTM_GETLINK, NLM_F_REQUEST, 42}, {.ifi_index = 1}};
    SHOW(write(fd, &request, sizeof request));
    TRY(get(fd, sizeof buffer));
    SHOW(response->nlmsg_type);
    SHOW(response->nlmsg_seq);
    SHOW(((struct ifinfomsg *)NLMSG_DATA(response))->ifi_type);
    request.link.ifi_index = 1 << 30;
    SHOW(write(fd, &request, sizeof request));
    SHOW(get(fd, sizeof buffer));
    SHOW(((struct nlmsgerr *)NLMSG_DATA(response))->error);
}

CASE(dual_stack) {
    int listener = MUST(socket(AF_INET6, SOCK_STREAM, 0)), fd = socket(AF_INET6, SOCK_STREAM, 0);
    struct sockaddr_in ipv4 = bind_any(listener, 0);
    struct sockaddr_in6 peer, mapped = address6("::ffff:127.0.0.1", ipv4.sin_port);
    MUST(listen(listener, 2));
    SHOW(setsockopt(listener, IPPROTO_IPV6, IPV6_V6ONLY, &(int){1}, sizeof(int)));
    SHOW(bind(socket(AF_INET, SOCK_STREAM, 0), ADDRESS(ipv4)));
    SHOW(connect(socket(AF_INET, SOCK_STREAM, 0), ADDRESS(ipv4)));
    TRY(accept(listener, OUT(peer)));
    show_address(peer);
    SHOW(connect(fd, ADDRESS(ipv4)));
    SHOW(connect(fd, ADDRESS(mapped)));
    MUST(getsockname(fd, OUT(peer)));
    show_address(peer);
}

CASE(ipv6_only) {
    int listener = MUST(socket(AF_INET6, SOCK_STREAM, 0));
    struct sockaddr_in ipv4 = bind_any(listener, 1);
    struct sockaddr_in6 any = address6("::", ipv4.sin_port);
    MUST(listen(listener, 1));
    SHOW(connect(socket(AF_INET, SOCK_STREAM, 0), ADDRESS(ipv4)));
    SHOW(bind(socket(AF_INET6, SOCK_STREAM, 0), ADDRESS(any)));
    SHOW(bind(socket(AF_INET, SOCK_STREAM, 0), ADDRESS(ipv4)));
}

CASE(datagrams) {
    int fd = MUST(socket(AF_INET6, SOCK_DGRAM, 0));
    struct sockaddr_in ipv4 = bind_any(fd, 0);
    struct sockaddr_in6 source;
    SHOW(sendto(fd, "x", 1, 0, ADDRESS(ipv4)));
    DATA(recvfrom(fd, buffer, 9, 0, OUT(source)));
    show_address(source);
}

static long inode_of(int fd) {
    struct stat status;
    MUST(fstat(fd, &status));
    return status.st_ino;
}

// Prints the line of a socket in a table of IP sockets.
static void show_row(const char *path, int fd) {
    struct sockaddr_in6 own;
    MUST(getsockname(fd, OUT(own)));
    for (FILE *table = fopen(path, "r"); fgets(buffer, sizeof buffer, table);) {
        char local[33], peer[33];
        unsigned port, state, queued, user;
        long inode = 0;
        sscanf(buffer, "%*d: %32[^:]:%X %32[^:]:%*X %X %*X:%X %*s %*s %u %*d %ld", local, &port,
               peer, &state, &queued, &user, &inode);
        if (inode != inode_of(fd)) continue;
        say("%s %s %s state %d queued %d", path, local, peer, state, queued);
        SHOW(port == ntohs(own.sin6_port) && user == geteuid());
        return;
    }
    say("%s omits the socket", path);
}

CASE(ip_tables) {
    int listener = MUST(socket(AF_INET6, SOCK_STREAM, 0));
    int client = MUST(socket(AF_INET, SOCK_STREAM, 0));
    struct sockaddr_in address = bind_any(listener, 0);
    show_row("/proc/net/tcp6", listener);
    MUST(listen(listener, 2));
    MUST(connect(client, ADDRESS(address)));
    await(listener, POLLIN);
    show_row("/proc/net/tcp", listener);
    show_row("/proc/net/tcp6", listener);
    int accepted = MUST(accept(listener, NULL, NULL));
    MUST(put(accepted, "abc"));
    await(client, POLLIN);
    show_row("/proc/self/net/tcp", client);
    show_row("/proc/net/tcp6", accepted);

    int receiver = MUST(socket(AF_INET6, SOCK_DGRAM, 0));
    int sender = MUST(socket(AF_INET, SOCK_DGRAM, 0));
    address = bind_any(receiver, 0);
    show_row("/proc/net/udp", sender);
    MUST(connect(sender, ADDRESS(address)));
    show_row("/proc/net/udp", sender);
    show_row("/proc/net/udp6", receiver);
}

// `ss -p` finds a socket's process by the inode.
CASE(unix_table_and_owner) {
    int fd = MUST(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
    struct sockaddr_un address = {AF_UNIX, "listed"};
    MUST(bind(fd, ADDRESS(address)));
    MUST(listen(fd, 1));
    sprintf(buffer, "grep -m1 ' %ld listed$' /proc/net/unix | cut -d' ' -f3-6", inode_of(fd));
    SHOW(system(buffer));
    sprintf(buffer, "readlink /proc/%d/fd/* | grep -cF 'socket:[%ld]'", getpid(), inode_of(fd));
    SHOW(system(buffer));
}
