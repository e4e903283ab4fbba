// `node serve READERS WRITERS` answers a read or a write if it reaches all servers in that list, such as "12".
// `node ask READ_AT WRITE_AT [OTHER]` sends reads and writes to the servers in these lists in turn, and pings OTHER after each.
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void set_timeout(int fd, int ms) {
    struct timeval timeout = {0, ms * 1000};
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
}

static int ask(char server, char request, int timeout_ms) {
    struct sockaddr_in address = {AF_INET, htons(7000), {htonl(0x0a000000 + server - '0')}};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    set_timeout(fd, timeout_ms);
    char reply = 0;
    if (!connect(fd, (void *)&address, sizeof address) && send(fd, &request, 1, MSG_NOSIGNAL) == 1) recv(fd, &reply, 1, 0);
    close(fd);
    return reply;
}

static void serve(char **needed) {
    struct sockaddr_in address = {AF_INET, htons(7000)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    if (bind(listener, (void *)&address, sizeof address) || listen(listener, 99)) abort();
    for (;;) {
        int fd = accept(listener, NULL, NULL);
        set_timeout(fd, 100);
        char request = 'p';
        char reply = 1;
        recv(fd, &request, 1, 0);
        for (char *it = request == 'p' ? "" : needed[request == 'w']; *it; it++) {
            if (*it != *getenv("SIM_ID")) reply &= ask(*it, 'p', 100);
        }
        send(fd, &reply, 1, MSG_NOSIGNAL);
        close(fd);
    }
}

int main(int argc, char **argv) {
    if (!strcmp(argv[1], "serve")) serve(argv + 2);
    const char *line = "{\"type\":\"%s\",\"f\":\"%s\",\"value\":0}\n";
    for (int turn = 0;; turn++) {
        usleep(200000);
        char *f = turn % 2 ? "write" : "read";
        char *servers = argv[2 + turn % 2];
        dprintf(1, line, "invoke", f);
        int is_ok = ask(servers[turn / 2 % strlen(servers)], *f, 300);
        if (argc > 4) ask(*argv[4], 'p', 100);
        dprintf(1, line, is_ok ? "ok" : "fail", f);
    }
}
