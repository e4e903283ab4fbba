// Performs each argument in turn. One that names no step is printed as a fatal error.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/un.h>
#include <unistd.h>

static int use_stack(int kilobytes) {
    volatile char frame[1024] = {1};
    return kilobytes ? use_stack(kilobytes - 1) + frame[0] : 0;
}

static void await_clock_change(void) {
    int timer = timerfd_create(CLOCK_REALTIME, 0);
    struct itimerspec far = {.it_value = {1L << 32}};
    timerfd_settime(timer, TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET, &far, NULL);
    read(timer, &(long){0}, 8);
}

static void overfill_signal_queue(void) {
    setrlimit(RLIMIT_SIGPENDING, &(struct rlimit){1, 1});
    sighold(SIGRTMIN);
    raise(SIGRTMIN);
    raise(SIGRTMIN);
}

// Joins, binds or sends to an address, as a program that looks for its peers does.
static int discover(const char *how, const char *ip) {
    struct sockaddr_in to = {AF_INET, htons(5353), {inet_addr(ip)}};
    struct sockaddr_in6 to6 = {AF_INET6, htons(5353)};
    int is_ipv6 = inet_pton(AF_INET6, ip, &to6.sin6_addr);
    int fd = socket(is_ipv6 ? AF_INET6 : AF_INET, SOCK_DGRAM, 0);
    struct msghdr message = {is_ipv6 ? (void *)&to6 : &to, is_ipv6 ? sizeof to6 : sizeof to};
    if (!strcmp(how, "join")) return setsockopt(fd, IPPROTO_IP, IP_ADD_MEMBERSHIP, &(struct ip_mreq){to.sin_addr}, 8);
    if (!strcmp(how, "bind")) return bind(fd, message.msg_name, message.msg_namelen);
    return sendmsg(fd, &message, 0);
}

int main(int argc, char **argv) {
    struct sockaddr_un docker = {AF_UNIX, "/var/run/docker.sock"};
    struct sockaddr_in6 remote = {AF_INET6, htons(80)};
    inet_pton(AF_INET6, "2001:db8::1", &remote.sin6_addr);
#define IS(name) (strcmp(*step, name) == 0)
    for (char **step = argv + 1; *step; step++) {
        if (IS("ring")) syscall(SYS_io_uring_setup, 1, (char[120]){0});
        else if (IS("route")) connect(socket(AF_INET6, SOCK_STREAM, 0), &remote, sizeof remote);
        else if (IS("discover")) discover(step[1], step[2]), step += 2;
        else if (IS("engine")) connect(socket(AF_UNIX, SOCK_STREAM, 0), &docker, sizeof docker);
        else if (IS("group")) mkdir("/sys/fs/cgroup/mine", 0755);
        else if (IS("sandbox")) syscall(SYS_clone, CLONE_NEWUSER | SIGCHLD, 0, 0, 0, 0);
        else if (IS("console")) isatty(0);
        else if (IS("sleep")) sleep(atoi(*++step));
        else if (IS("pty")) posix_openpt(O_RDWR);
        else if (IS("allocate")) free(malloc(200 << 20));
        else if (IS("grow")) sbrk(200 << 20);
        else if (IS("queue")) overfill_signal_queue();
        else if (IS("lock")) mlock(malloc(1 << 20), 1 << 20);
        else if (IS("recurse")) use_stack(atoi(*++step));
        else if (IS("timer")) setitimer(ITIMER_PROF, &(struct itimerval){.it_value = {1}}, NULL);
        else if (IS("compute")) for (volatile long count = 0;; count++) {}
        else if (IS("yield")) for (;;) sched_yield();
        else if (IS("watch")) await_clock_change();
        else if (IS("perror")) err(1, "the request");
        else errx(1, "%s", *step);
    }
}
