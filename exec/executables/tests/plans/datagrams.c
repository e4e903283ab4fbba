// Sends numbered datagrams to the host argv[1], receives those of its peer, and prints what
// happened to them. The first batch is sent during the faults, and the second after them.
#include <assert.h>
#include <netdb.h>
#include <stdio.h>
#include <unistd.h>

enum { BATCH = 40 };

int main(int argc, char **argv) {
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    struct sockaddr_in any = {.sin_family = AF_INET, .sin_port = htons(7000)};
    assert(bind(fd, (struct sockaddr *)&any, sizeof any) == 0);
    struct addrinfo *peer;
    assert(getaddrinfo(argv[1], "7000", &(struct addrinfo){.ai_family = AF_INET}, &peer) == 0);
    for (int batch = 0; batch < 2; batch++) {
        sleep(5);
        for (int number = 0; number < BATCH; number++) {
            sendto(fd, &number, sizeof number, 0, peer->ai_addr, peer->ai_addrlen);
            usleep(500000);
        }
        sleep(5);
        int count = 0;
        int previous = 0;
        int is_sorted = 1;
        for (int number; recv(fd, &number, sizeof number, 0) > 0; previous = number) {
            count++;
            is_sorted &= previous <= number;
        }
        const char *fate = count < BATCH ? "drop" : count > BATCH ? "duplicate" : is_sorted ? "intact" : "reorder";
        dprintf(1, "batch %d: %s\n", batch, fate);
    }
    pause();
}
