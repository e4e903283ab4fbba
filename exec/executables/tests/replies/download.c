// With an argument, a store that writes each reply in two parts. Without one, its client, which has
// a second thread, and prints what goes wrong.
#include <arpa/inet.h>
#include <pthread.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void report_delay(const char *thread, long began_ms) {
    long seconds = (now_ms() - began_ms + 500) / 1000;
    if (seconds > 1) dprintf(1, "%s stopped for %ld s\n", thread, seconds);
}

static void *tick(void *unused) {
    for (;;) {
        long began_ms = now_ms();
        usleep(200000);
        report_delay("ticker", began_ms);
    }
}

int main(int argc, char **argv) {
    struct sockaddr_in address = {AF_INET, htons(7000), {inet_addr("10.0.0.1")}};
    char data[8];
    if (argc > 1) {
        int fd = socket(AF_INET, SOCK_STREAM, 0), on = 1;
        setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
        if (bind(fd, (void *)&address, sizeof address) || listen(fd, 1)) return 1;
        for (;;) {
            int peer = accept(fd, NULL, NULL);
            recv(peer, data, 3, MSG_WAITALL);
            send(peer, "head", 4, MSG_NOSIGNAL);
            send(peer, "body", 4, MSG_NOSIGNAL);
            close(peer);
        }
    }
    pthread_t ticker;
    pthread_create(&ticker, NULL, tick, NULL);
    for (;;) {
        usleep(200000);
        int fd = socket(AF_INET, SOCK_STREAM, 0);
        if (connect(fd, (void *)&address, sizeof address) == 0) {
            long began_ms = now_ms();
            send(fd, "GET", 3, MSG_NOSIGNAL);
            if (recv(fd, data, 8, MSG_WAITALL) == 4) dprintf(1, "the body is missing\n");
            report_delay("reader", began_ms);
        }
        close(fd);
    }
}
