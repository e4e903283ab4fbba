// One end of a connection from server 1 to server 2. The argument is a script with one letter per step.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

// More than the receiver's buffer can hold, but less than the sender's.
static char buffer[400000];

static int open_connection(void) {
    struct sockaddr_in address = {AF_INET, htons(7000), {inet_addr("10.0.0.2")}};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (atoi(getenv("SIM_ID")) == 1) {
        while (connect(fd, (void *)&address, sizeof address)) usleep(1000);
        return fd;
    }
    if (bind(fd, (void *)&address, sizeof address) || listen(fd, 1)) abort();
    return accept(fd, NULL, NULL);
}

static void read_to_end(int fd) {
    long total = 0;
    long count;
    while ((count = read(fd, buffer, sizeof buffer)) > 0) total += count;
    dprintf(1, "result: %s after %ld bytes\n", count ? strerror(errno) : "end", total);
}

static void send_pairs(int fd) {
    for (int i = 0; i < 50; i++) {
        send(fd, buffer, 2, 0);
        usleep(10000);
    }
}

static void read_pairs(int fd) {
    long count;
    while ((count = read(fd, buffer, 2)) == 2) {}
    dprintf(1, "result: %s\n", count ? "split" : "whole");
}

int main(int argc, char **argv) {
    // A restarted server does nothing.
    if (open("started", O_CREAT | O_EXCL, 0600) < 0) pause();
    sync();
    int fd = open_connection();
    int queued;
    time_t began = time(NULL);
    for (char *step = argv[1]; *step; step++) {
        if (*step == '.') sleep(2);
        if (*step == 'w') send(fd, buffer, 1, 0);
        if (*step == 'W') send(fd, buffer, sizeof buffer, 0);
        if (*step == 's') shutdown(fd, SHUT_WR);
        if (*step == 't') setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &(int){1000}, sizeof(int));
        if (*step == 'l') setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 9}, sizeof(struct linger));
        if (*step == 'o') setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){3}, sizeof(struct timeval));
        if (*step == 'q' && !ioctl(fd, TIOCOUTQ, &queued)) dprintf(1, "result: %d queued\n", queued);
        if (*step == 'e') dprintf(1, "result: %s\n", time(NULL) - began > 2 ? "late" : "early");
        if (*step == 'k') setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &(int){1}, sizeof(int));
        if (*step == 'k') setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &(int){1}, sizeof(int));
        while (*step == 'd' && read(fd, buffer, sizeof buffer) > 0) {}
        if (*step == 'p') send_pairs(fd);
        if (*step == 'P') read_pairs(fd);
        if (*step == 'r') read_to_end(fd);
        if (*step == 'c') close(fd);
    }
    pause();
}
