// Host names. `peers.h` also resolves the name of another machine.

#include "cases.h"
#include <arpa/inet.h>
#include <netdb.h>
#include <sys/utsname.h>

static void resolve(const char *host, const char *service, int flags) {
    struct addrinfo hints = {flags, AF_INET, SOCK_STREAM}, *found;
    if (SHOW(getaddrinfo(host, service, &hints, &found) + 1000) != 1000) return;
    struct sockaddr_in *address = (struct sockaddr_in *)found->ai_addr;
    say("%s port %d", inet_ntoa(address->sin_addr), ntohs(address->sin_port));
}

CASE(getaddrinfo) {
    resolve("localhost", "80", 0);
    resolve("192.0.2.7", "8080", 0);
    resolve(NULL, "1", AI_PASSIVE);
    resolve(NULL, "1", 0);
    resolve("localhost", NULL, AI_NUMERICHOST);
}

CASE(gethostname) {
    struct utsname names;
    SHOW(uname(&names));
    say("%s %s", names.sysname, names.machine);
    SHOW(gethostname(buffer, 256));
    SHOW(strcmp(buffer, names.nodename));
    SHOW(gethostname(buffer, 0));
    SHOW(get(open("/proc/sys/kernel/hostname", O_RDONLY), 256) - strlen(names.nodename));
}
