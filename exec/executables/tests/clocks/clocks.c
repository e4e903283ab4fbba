// Uses a clock in the way that the first argument names. The second names the means of reading it.
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <netdb.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

static const long US = 1000, MS = 1000000, SECOND = 1000000000;
static const char *means;
static atomic_long *published_ns = &(atomic_long){0};

static long now_ns(void) {
    // The simulated counter counts nanoseconds of the monotonic clock.
    if (strcmp(means, "rdtsc") == 0) return __rdtsc();
    struct timespec now;
    if (strcmp(means, "vdso") == 0) clock_gettime(CLOCK_MONOTONIC, &now);
    else syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

static void time_items(void) {
    long items = strcmp(means, "vdso") == 0 ? 200000 : 3000;
    long began_ns = now_ns();
    long last_ns = began_ns;
    for (long item = 0; item < items; item++) {
        long next_ns = now_ns();
        assert(next_ns - last_ns >= 5 * US);
        last_ns = next_ns;
    }
    assert(last_ns - began_ns < items * 20 * US);
}

static void yield_for_seconds(void) {
    long end_ns = now_ns() + 3 * SECOND;
    for (int yields = 0; now_ns() < end_ns; yields++) {
        assert(yields < 2000);
        sched_yield();
    }
}

static void wait_for_a_second(void) {
    long end_ns = now_ns() + SECOND;
    for (int readings = 0; now_ns() < end_ns; readings++) assert(readings < 40000);
}

// Checks forever that the clock is past the reading that any thread has published.
static void *read_forever(void *makes_calls) {
    for (long readings = 0;; readings++) {
        long earlier_ns = *published_ns;
        long later_ns = now_ns();
        assert(later_ns > earlier_ns);
        *published_ns = later_ns;
        if (makes_calls && readings % 50 == 0) getppid();
    }
}

static void start_readers(int count, long make_calls) {
    for (int i = 0; i < count; i++) pthread_create(&(pthread_t){0}, NULL, read_forever, (void *)make_calls);
}

static void work_beside_busy_waits(void) {
    start_readers(3, 0);
    long began_ns = now_ns();
    for (int item = 0; item < 1000; item++) {
        getppid();
        assert(now_ns() - began_ns < 100 * MS);
    }
}

// With many readers, the machine's clock leads the world's by more than a restart takes.
static void publish_in_a_file(void) {
    int fd = open("published", O_RDWR | O_CREAT, 0600);
    ftruncate(fd, sizeof *published_ns);
    published_ns = mmap(NULL, sizeof *published_ns, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    long earlier_ns = *published_ns;
    assert(now_ns() > earlier_ns);
    if (earlier_ns == 0) start_readers(100, 0);
    pause();
}

static int open_socket(const char *host, typeof(bind) attach) {
    struct addrinfo *found;
    assert(getaddrinfo(host, "7000", NULL, &found) == 0);
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    assert(attach(fd, found->ai_addr, found->ai_addrlen) == 0);
    return fd;
}

static void serve_times(void) {
    int listener = open_socket("0.0.0.0", bind);
    listen(listener, 1);
    int fd = accept(listener, NULL, NULL);
    while (read(fd, &(char){0}, 1) == 1) write(fd, &(long){now_ns()}, sizeof(long));
    pause();
}

static void compare_with_server(void) {
    int fd = open_socket("s1", connect);
    start_readers(3, 1);
    for (int round = 0; round < 50; round++) {
        long sent_ns = now_ns();
        long received_ns;
        write(fd, "?", 1);
        assert(recv(fd, &received_ns, sizeof received_ns, MSG_WAITALL) == sizeof received_ns);
        assert(sent_ns < received_ns);
        long returned_ns = now_ns();
        assert(received_ns < returned_ns && returned_ns < sent_ns + 200 * MS);
    }
}

int main(int argc, char **argv) {
    means = argv[2];
    if (strcmp(argv[1], "time-items") == 0) time_items();
    else if (strcmp(argv[1], "yield") == 0) yield_for_seconds();
    else if (strcmp(argv[1], "wait") == 0) wait_for_a_second();
    else if (strcmp(argv[1], "work") == 0) work_beside_busy_waits();
    else if (strcmp(argv[1], "serve") == 0) serve_times();
    else if (strcmp(argv[1], "compare") == 0) compare_with_server();
    else if (strcmp(argv[1], "publish") == 0) publish_in_a_file();
    else return 2;
}
