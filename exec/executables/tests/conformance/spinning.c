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

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_spinlock_t spinlock;
static int guarded;

static int add_under_mutex(int amount) {
    pthread_mutex_lock(&mutex);
    int sum = guarded += amount;
    pthread_mutex_unlock(&mutex);
    return sum;
}

static int add_under_spinlock(int amount) {
    pthread_spin_lock(&spinlock);
    int sum = guarded += amount;
    pthread_spin_unlock(&spinlock);
    return sum;
}

static void *add_later(void *add) {
    usleep(1000);
    ((int (*)(int))add)(1);
    return NULL;
}

CASE(long_loop_under_a_mutex) {
    start_thread(add_later, add_under_mutex);
    for (int seen = 0; !seen;)
        for (int i = 0; i < 9; i++) seen = add_under_mutex(0);
    SHOW(guarded);
}

// The other thread proceeds only if the loop also yields while it does not hold the lock.
CASE(loop_under_a_spinlock) {
    pthread_spin_init(&spinlock, 0);
    start_thread(add_later, add_under_spinlock);
    while (!add_under_spinlock(0)) {}
    SHOW(guarded);
}
