// Loops that wait without a system call.

#include "cases.h"
#include <x86intrin.h>

static void *set_later(void *flag) {
    usleep(1000);
    *(atomic_int *)flag = 1;
    return NULL;
}

CASE(flag_of_a_thread) {
    atomic_int flag = 0;
    start_thread(set_later, &flag);
    while (!flag) _mm_pause();
    SHOW(flag);
}

CASE(flag_of_a_process) {
    atomic_int *flag = shared_memory();
    pid_t child = CHILD(set_later(flag));
    while (!*flag) {}
    SHOW(reap(child));
}

CASE(flag_of_a_signal_handler) {
    start_interrupts(count_signal, SA_RESTART);
    while (caught[SIGALRM] < 2) {}
    SHOW(caught[SIGALRM] >= 2);
}

CASE(yielding) {
    atomic_int flag = 0;
    start_thread(set_later, &flag);
    while (!flag) sched_yield();
    SHOW(flag);
}

CASE(clock) {
    long start = now_ns(CLOCK_MONOTONIC), steps_back = 0;
    for (long last = start, now; last < start + 20 * MS; last = now)
        steps_back += (now = now_ns(CLOCK_MONOTONIC)) < last;
    SHOW(steps_back);
    for (clock_t begin = clock(); clock() < begin + 2000;) {}
    SHOW(clock() >= 2000);
}

CASE(timestamp_counter) {
    unsigned processor;
    uint64_t start = __rdtsc();
    while (__rdtsc() < start + 3000000) {}
    SHOW(__rdtscp(&processor) > start);
}
