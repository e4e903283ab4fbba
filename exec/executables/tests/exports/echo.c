// A UDP echo server or, with the server's address as its argument, a client.
#include <arpa/inet.h>
#include <unistd.h>

int main(int argc, char **argv) {
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in peer = {.sin_family = AF_INET, .sin_port = htons(7000)};
    socklen_t len = sizeof peer;
    char data[4] = {0};
    if (bind(fd, (struct sockaddr *)&peer, len) < 0) return 1;
    for (;;) {
        if (argc > 1) {
            peer.sin_addr.s_addr = inet_addr(argv[1]);
            usleep(100000);
        } else {
            recvfrom(fd, data, sizeof data, 0, (struct sockaddr *)&peer, &len);
        }
        sendto(fd, data, sizeof data, 0, (struct sockaddr *)&peer, len);
    }
}
