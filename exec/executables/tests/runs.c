// Misbehaves in the way that the first argument names.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Tries to change the real file `path` through mappings, and to reach the real `port`.
static void escape(const char *path, int port) {
    int fd = open(path, O_RDONLY);
    if (fd < 0) exit(1);
    char *shared = mmap(NULL, 4096, PROT_READ, MAP_SHARED, fd, 0);
    if (mprotect(shared, 4096, PROT_READ | PROT_WRITE) == 0) *shared = '!';
    madvise(shared, 4096, MADV_REMOVE);
    char reopened[32];
    sprintf(reopened, "/proc/self/fd/%d", fd);
    if (write(open(reopened, O_WRONLY), "!", 1) == 1) exit(2);
    struct sockaddr_in to = {AF_INET, htons(port), {htonl(INADDR_LOOPBACK)}};
    if (connect(socket(AF_INET, SOCK_STREAM, 0), (void *)&to, sizeof to) == 0) exit(3);
    to.sin_addr.s_addr = inet_addr("192.0.2.1");
    if (connect(socket(AF_INET, SOCK_STREAM, 0), (void *)&to, sizeof to) == 0) exit(4);
}

// Prints random numbers from the processor, although `cpuid` does not offer them.
static void print_random(void) {
    unsigned long wide;
    unsigned narrow;
    __asm__ volatile("1: rdrand %%r9; jnc 1b; mov %%r9, %0" : "=r"(wide) : : "r9");
    __asm__ volatile("1: rdrand %0; jnc 1b" : "=b"(narrow));
    printf("random %lx %x\n", wide, narrow);
}

// Listens without SO_REUSEADDR, and keeps a connection to itself.
static void listen_without_reuse(void) {
    struct sockaddr_in at = {AF_INET, htons(7000), {htonl(INADDR_LOOPBACK)}};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (void *)&at, sizeof at) || listen(listener, 1)) exit(1);
    connect(socket(AF_INET, SOCK_STREAM, 0), (void *)&at, sizeof at);
    close(accept(listener, NULL, NULL));
    pause();
}

static sigjmp_buf after_fault;
static void abort_on_signal(int signal) { abort(); }
static void jump_on_signal(int signal) { siglongjmp(after_fault, 1); }

// Makes an invalid memory access, and aborts if the handler recovers from it.
static void handle_fault(void (*handler)(int)) {
    signal(SIGSEGV, handler);
    if (!sigsetjmp(after_fault, 1)) *(volatile int *)8 = 1;
    abort();
}

static volatile int flag;

static void *set_flag(void *unused) {
    usleep(1000);
    flag = 1;
    return NULL;
}

// Waits for other threads, and prints the number of polls masked with `mask`.
static void poll_flag(unsigned long mask, int delay) {
    for (int round = 0; round < 12; round++, flag = 0) {
        unsigned long count = 0;
        pthread_create(&(pthread_t){0}, NULL, set_flag, NULL);
        for (; !flag; count = (count + 1) & mask)
            for (volatile int i = 0; i < delay; i++) {}
        printf("%lu polls\n", count);
    }
}

// The C library calls this function, so its frames are between this one and that of `main`.
static int compare(const void *a, const void *b) __asm__("_ZN5store7compareEv");
static int compare(const void *a, const void *b) { return *(volatile int *)8; }

static void use_missing_features(void) {
    syscall(SYS_io_uring_setup, 0, NULL);
    setsockopt(socket(AF_INET, SOCK_DGRAM, 0), IPPROTO_IP, IP_MINTTL, &(int){1}, 4);
    fcntl(0, F_NOTIFY, 0);
    open("/proc/self/smaps", O_RDONLY);
    // Linux rejects these too.
    open("/proc/999999/stat", O_RDONLY);
    isatty(0);
    exit(1);
}

static long now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

// Prints the mean duration of a sleep of 1 ms, first in an idle loop and then between work.
static void time_sleeps(void) {
    for (int works = 0; works < 2; works++) {
        long began_us = now_us();
        for (int i = 0; i < 100; i++) {
            if (works) close(dup(1));
            usleep(1000);
        }
        printf("mean_us=%ld\n", (now_us() - began_us) / 100);
    }
}

int main(int argc, char **argv) {
    if (strcmp(argv[1], "sync-twice") == 0) {
        int first = creat("file", 0600);
        int second = open("file", O_WRONLY);
        while (write(first, "x", 1) == 1 && fsync(first) == 0) sleep(1);
        int other = fsync(second);
        dprintf(1, "other=%d again=%d\n", other, fsync(second));
        pause();
    }
    if (argc == 4) escape(argv[2], atoi(argv[3]));
    if (strcmp(argv[1], "save-flags") == 0) {
        // The loop is long enough for the tracer to step through a part of it.
        enum { TRAP_FLAG = 0x100, STEPPED_MAX = 100000 };
        for (long pass = 0, stepped = 0; pass < 30000000; pass++) {
            long flags;
            __asm__ volatile("pushf; mov (%%rsp), %0; popf" : "=r"(flags));
            stepped = flags & TRAP_FLAG ? stepped + 1 : 0;
            if (stepped == STEPPED_MAX) return 1;
        }
    }
    if (strcmp(argv[1], "probe") == 0) return syscall(SYS_io_uring_setup, 0, NULL) < 0;
    if (strcmp(argv[1], "cycle") == 0) poll_flag(31, 0);
    if (strcmp(argv[1], "count") == 0) poll_flag(-1, 0);
    if (strcmp(argv[1], "count-then-fault") == 0) {
        pthread_create(&(pthread_t){0}, NULL, set_flag, NULL);
        for (volatile unsigned long count = 0; !flag; count++) {}
        *(volatile int *)8 = 1;
    }
    if (strcmp(argv[1], "delay") == 0) poll_flag(0, 100000);
    if (strcmp(argv[1], "missing") == 0) use_missing_features();
    if (strcmp(argv[1], "overflow") == 0) ((volatile char *)malloc(1))[argc] = 0;
    if (strcmp(argv[1], "handled") == 0) {
        signal(SIGSEGV, abort_on_signal);
        qsort(argv, 2, sizeof *argv, compare);
    }
    if (strcmp(argv[1], "random") == 0) print_random();
    if (strcmp(argv[1], "sleeps") == 0) time_sleeps();
    if (strcmp(argv[1], "fault") == 0) *(volatile int *)8 = 1;
    if (strcmp(argv[1], "abort-in-handler") == 0) handle_fault(abort_on_signal);
    if (strcmp(argv[1], "abort-after-handler") == 0) handle_fault(jump_on_signal);
    if (strcmp(argv[1], "unsupported") == 0) syscall(SYS_msgget, 0, 0600);
    if (strcmp(argv[1], "listen") == 0) listen_without_reuse();
    if (strcmp(argv[1], "clone") == 0) syscall(SYS_clone, 0, 0, 0, 0, 0);
    if (strcmp(argv[1], "nest") == 0)
        while (mkdir("d", 0700) == 0 && chdir("d") == 0) {}
    if (strcmp(argv[1], "leak") == 0) {
        for (int i = 0; i < 100; i++) memset(malloc(1 << 20), 1, 1 << 20);
        for (;;) getppid();
    }
    if (strcmp(argv[1], "compute") == 0)
        for (volatile unsigned long count = 0;; count++) {}
}
