// With an argument, a store that echoes requests. Without one, its client, which sends one `SAVE`
// among twenty requests, and prints what goes wrong.
#include <arpa/inet.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

int main(int argc, char **argv) {
    struct sockaddr_in address = {AF_INET, htons(7000), {inet_addr("10.0.0.1")}};
    char data[4];
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (argc > 1) {
        if (bind(fd, (void *)&address, sizeof address) || listen(fd, 1)) return 1;
        for (;;) {
            int peer = accept(fd, NULL, NULL);
            while (recv(peer, data, 4, MSG_WAITALL) == 4) send(peer, data, 4, MSG_NOSIGNAL);
        }
    }
    for (int number = 1;; fd = socket(AF_INET, SOCK_STREAM, 0)) {
        while (connect(fd, (void *)&address, sizeof address)) usleep(10000);
        for (;;) {
            usleep(200000);
            const char *request = number++ % 20 ? "PING" : "SAVE";
            time_t began = time(NULL);
            send(fd, request, 4, MSG_NOSIGNAL);
            if (recv(fd, data, 4, MSG_WAITALL) < 0) {
                dprintf(1, "lost %s: %m\n", request);
                break;
            }
            if (time(NULL) - began > 2) dprintf(1, "stopped after %s\n", request);
        }
    }
}
