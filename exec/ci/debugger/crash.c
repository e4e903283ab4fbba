// One thread counts through a pointer, which another thread clears after the twentieth tick.
// With an argument, the program instead polls, hangs, computes or repeats a state; see main.
#include <pthread.h>
#include <string.h>
#include <unistd.h>

volatile long ticks;
volatile long *volatile target = &ticks;

void tick(long round) {
    long doubled = 2 * round;
    *target += 1 + doubled % 2;
}

void *clear(void *unused) {
    long limit = 20;
    while (ticks < limit) usleep(10000);
    target = NULL;
    for (;;) pause();
}

int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "";
    pthread_t thread;
    pthread_create(&thread, NULL, clear, NULL);
    if (strcmp(mode, "hang") == 0) {
        ticks = 20;
        pthread_join(thread, NULL);
    }
    if (strcmp(mode, "poll") == 0) {
        ticks = 20;
        while (target) __asm__ volatile("polling: nop");
    }
    if (strcmp(mode, "repeat") == 0) {
        // Every iteration has the same registers.
        __asm__ volatile("repeating: incq ticks(%rip); cmpq $20, ticks(%rip); jne repeating");
    }
    if (strcmp(mode, "compute") == 0) {
        for (volatile long work = 0; work < 5000000; work++) {}
        target = NULL;
        tick(0);
    }
    if (strcmp(mode, "count") == 0) {
        while (ticks < 20000) tick(0);
    }
    for (long round = 0;; round++) {
        usleep(100000);
        tick(round);
    }
}
