/* Usage: listen tcp|udp ADDRESS PORT SECONDS. Keeps a port open for a time. */
#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int main(int argc, char **argv) {
    if (argc != 5) return 2;
    int is_tcp = strcmp(argv[1], "tcp") == 0;
    int fd = socket(AF_INET, is_tcp ? SOCK_STREAM : SOCK_DGRAM, 0);
    struct sockaddr_in address = {AF_INET, htons(atoi(argv[3])), {inet_addr(argv[2])}};
    if (bind(fd, (struct sockaddr *)&address, sizeof address) != 0) return 1;
    if (is_tcp && listen(fd, 1) != 0) return 1;
    return sleep(atoi(argv[4]));
}
