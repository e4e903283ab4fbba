// Prints what could differ between hosts, from several threads, and then crashes.
#define _GNU_SOURCE
#include <cpuid.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/auxv.h>
#include <sys/stat.h>
#include <unistd.h>

static void *allocate(void *bytes) {
    void *block = malloc((size_t)bytes);
    printf("stack %p, block %p, core %d\n", (void *)&block, block, sched_getcpu());
    return realloc(block, 3 * (size_t)bytes);
}

static void handle(int number) { printf("signal %d, frame %p\n", number, (void *)&number); }

int main(int count, char **arguments) {
    setlinebuf(stdout);
    struct stat status;
    stat(arguments[count - 1], &status);
    printf("user %d, owner %d, mode %o, inode %lu, time %ld, blocks %ld\n", getuid(), status.st_uid,
           status.st_mode, status.st_ino, status.st_mtime, status.st_blocks);
    unsigned a, b, c, d;
    __cpuid(1, a, b, c, d);
    printf("cpuid %x %x %x %x, cache %ld\n", a, b, c, d, sysconf(_SC_LEVEL2_CACHE_SIZE));
    for (int key = 1; key < 64; key++) printf("%lx ", getauxval(key));
    printf("\nmain %p, libc %p, heap %p\n", (void *)main, (void *)printf, sbrk(0));
    pthread_t threads[3];
    for (int i = 0; i < 3; i++) pthread_create(&threads[i], NULL, allocate, (void *)(4096L << 5 * i));
    for (int i = 0; i < 3; i++) {
        void *block;
        pthread_join(threads[i], &block);
        printf("moved to %p\n", block);
    }
    signal(SIGUSR1, handle);
    raise(SIGUSR1);
    FILE *maps = fopen("/proc/self/maps", "r");
    for (char line[512]; fgets(line, sizeof line, maps);) fputs(line, stdout);
    puts("the end");
    abort();
}
