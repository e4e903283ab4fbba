// The framework for cases with two sides, which run the same function and synchronize with `meet`.
// Without arguments, both sides run on this machine. With `serve` on one machine and `connect HOST`
// on another, they run across the network.

#define HAS_MAIN
#include "cases.h"
#include <arpa/inet.h>
#include <netdb.h>
#include <netinet/tcp.h>

#define CONTROL_PORT 7000
#define ADDRESS(address) (struct sockaddr *)&(address), sizeof(address)

static int is_server, control;
// The address of the other side's machine.
static struct in_addr other_host;

static struct sockaddr_in address_of(struct in_addr host, int port) {
    return (struct sockaddr_in){AF_INET, htons(port), host};
}

static int port_of(int fd) {
    struct sockaddr_in address;
    MUST(getsockname(fd, (struct sockaddr *)&address, &(socklen_t){sizeof address}));
    return ntohs(address.sin_port);
}

static int bind_to(int fd, uint32_t host, int port) {
    struct sockaddr_in address = address_of((struct in_addr){htonl(host)}, port);
    return bind(fd, ADDRESS(address));
}

static int bound_socket(int type) {
    int fd = MUST(socket(AF_INET, type, 0));
    MUST(bind_to(fd, INADDR_ANY, 0));
    return fd;
}

static int connect_to(int fd, int port) {
    struct sockaddr_in address = address_of(other_host, port);
    return connect(fd, ADDRESS(address));
}

static int set_option(int fd, int level, int name, int value) {
    return setsockopt(fd, level, name, &value, sizeof value);
}

static int option(int fd, int level, int name) {
    int value;
    return getsockopt(fd, level, name, &value, &(socklen_t){sizeof value}) ? -1 : value;
}

static int set_timeout(int fd, int name, long us) {
    return setsockopt(fd, SOL_SOCKET, name, &(struct timeval){0, us}, sizeof(struct timeval));
}

// Waits until the other side has also called this function, and returns its value.
static int meet(int value) {
    MUST(write(control, &value, sizeof value));
    MUST(recv(control, &value, sizeof value, MSG_WAITALL) == sizeof value ? 0 : -1);
    return value;
}

int main(int count, char **args) {
    int listener = socket(AF_INET, SOCK_STREAM, 0), port = CONTROL_PORT;
    pid_t server = 0;
    struct addrinfo *found;
    is_server = count == 2;
    if (count < 3) {
        MUST(bind_to(listener, INADDR_ANY, is_server ? port : 0));
        MUST(listen(listener, 1));
        port = port_of(listener);
    }
    if (count == 1) is_server = !(server = MUST(fork()));
    if (is_server) speaker = "server ";
    for (int i = 0; i < case_count; i++) {
        if (is_server) {
            struct sockaddr_in address;
            control =
                MUST(accept(listener, (struct sockaddr *)&address, &(socklen_t){sizeof address}));
            other_host = address.sin_addr;
        } else {
            MUST(getaddrinfo(count == 3 ? args[2] : "127.0.0.1", NULL,
                             &(struct addrinfo){.ai_family = AF_INET}, &found)
                     ? -1
                     : 0);
            other_host = ((struct sockaddr_in *)found->ai_addr)->sin_addr;
            while (connect_to(control = socket(AF_INET, SOCK_STREAM, 0), port))
                close(control), nap();
        }
        set_option(control, IPPROTO_TCP, TCP_NODELAY, 1);
        run_case(cases[i]);
        // The end of the stream releases the other side if this one has failed.
        shutdown(control, SHUT_WR);
        while (get(control, 99) > 0) {}
        close(control);
    }
    if (count == 2) pause();
    return server ? reap(server) : 0;
}
