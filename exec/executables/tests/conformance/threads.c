// Threads, futexes and what the C library builds on them.

#include "cases.h"
#include <linux/futex.h>
#include <semaphore.h>

static struct shared {
    pthread_mutex_t mutex;
    pthread_cond_t changed;
    sem_t semaphore;
    int turn;
} *shared;

static void create_shared(void) {
    pthread_mutexattr_t mutex;
    pthread_condattr_t condition;
    shared = shared_memory();
    pthread_mutexattr_init(&mutex);
    pthread_mutexattr_setpshared(&mutex, 1);
    pthread_mutexattr_setrobust(&mutex, PTHREAD_MUTEX_ROBUST);
    pthread_condattr_init(&condition);
    pthread_condattr_setpshared(&condition, 1);
    pthread_mutex_init(&shared->mutex, &mutex);
    pthread_cond_init(&shared->changed, &condition);
    sem_init(&shared->semaphore, 1, 0);
}

static void *take_turns(void *id) {
    for (int round = 0; round < 10; round++) {
        pthread_mutex_lock(&shared->mutex);
        while (shared->turn % 3 != (long)id) pthread_cond_wait(&shared->changed, &shared->mutex);
        shared->turn++;
        pthread_cond_broadcast(&shared->changed);
        pthread_mutex_unlock(&shared->mutex);
    }
    return id;
}

CASE(condition_variables) {
    create_shared();
    pid_t child = CHILD(take_turns((void *)2));
    pthread_t thread = start_thread(take_turns, (void *)1);
    take_turns(0);
    SHOW(join(thread));
    SHOW(reap(child));
    SHOW(shared->turn);
    long end = now_ns(CLOCK_REALTIME) + 3 * MS;
    struct timespec time = timespec_of(end);
    pthread_mutex_lock(&shared->mutex);
    SHOW(pthread_cond_timedwait(&shared->changed, &shared->mutex, &time));
    SHOW(now_ns(CLOCK_REALTIME) >= end);
    SHOW(sem_timedwait(&shared->semaphore, &time));
    SHOW(reap(CHILD(_exit(pthread_mutex_timedlock(&shared->mutex, &time)))));
}

static void *abandon_mutex(void *unused) {
    pthread_mutex_lock(&shared->mutex);
    sem_post(&shared->semaphore);
    nap();
    return NULL;
}

static void recover_mutex(void) {
    sem_wait(&shared->semaphore);
    SHOW(pthread_mutex_lock(&shared->mutex));
    SHOW(pthread_mutex_consistent(&shared->mutex));
    pthread_mutex_unlock(&shared->mutex);
}

CASE(robust_mutexes) {
    create_shared();
    pthread_t thread = start_thread(abandon_mutex, NULL);
    recover_mutex();
    join(thread);
    CHILD(abandon_mutex(NULL); raise(SIGKILL));
    recover_mutex();
    CHILD(abandon_mutex(NULL); execl("/bin/sh", "sh", "-c", ":", NULL));
    recover_mutex();
}

static long futex(void *word, int operation, int value, const void *timeout, void *other,
                  int extra) {
    return syscall(SYS_futex, word, operation, value, timeout, other, extra);
}

static int words[2];
static void *wait_on(void *word) {
    return (void *)futex(word, FUTEX_WAIT_BITSET, 0, NULL, NULL, 2);
}

CASE(futex_operations) {
    SHOW(futex(words, FUTEX_WAIT, 1, NULL, NULL, 0));
    SHOW(futex(words, FUTEX_WAIT, 0, &(struct timespec){0, MS}, NULL, 0));
    SHOW(futex(words, FUTEX_WAIT, 0, &(struct timespec){0}, NULL, 0));
    SHOW(futex((char *)words + 1, FUTEX_WAKE, 1, NULL, NULL, 0));
    SHOW(futex(words, FUTEX_WAIT_BITSET, 1, NULL, NULL, 0));
    SHOW(futex(words, FUTEX_WAKE_BITSET, 1, NULL, NULL, 0));
    SHOW(futex(NULL, FUTEX_WAIT, 0, NULL, NULL, 0));
    SHOW(futex(words, FUTEX_CMP_REQUEUE, 0, (void *)1, words + 1, 5));
    pthread_t thread = start_thread(wait_on, words);
    while (!MUST(futex(words, FUTEX_CMP_REQUEUE, 0, (void *)1, words + 1, 0))) nap();
    SHOW(futex(words, FUTEX_WAKE, 1, NULL, NULL, 0));
    SHOW(futex(words + 1, FUTEX_WAKE_BITSET, 1, NULL, NULL, 1));
    SHOW(futex(words + 1, FUTEX_WAKE_PRIVATE, 1, NULL, NULL, 0));
    SHOW(futex(words + 1, FUTEX_WAKE, 9, NULL, NULL, 0));
    SHOW(join(thread));
    start_interrupts(count_signal, 0);
    SHOW(wait_on(words));
}

CASE(futex_in_a_file) {
    int fd = file_with("f", "");
    ftruncate(fd, 8192);
    pid_t child =
        CHILD(_exit((long)wait_on(mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 4096))));
    char *whole = mmap(NULL, 8192, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    while (!MUST(futex(whole + 4096, FUTEX_WAKE, 1, NULL, NULL, 0))) nap();
    SHOW(reap(child));
}

static __thread int local = 1;
static void *describe(void *unused) {
    SHOW(local++);
    SHOW(syscall(SYS_gettid) != getpid());
    SHOW(chdir(".."));
    SHOW(reap(CHILD(_exit(syscall(SYS_gettid) == getpid()))));
    return NULL;
}

static void *block(void *unused) {
    for (;;) pause();
}

CASE(identity) {
    local = 5;
    join(start_thread(describe, NULL));
    SHOW(local);
    SHOW(access("identity", F_OK));
    SHOW(pthread_setname_np(pthread_self(), "first"));
    pthread_t thread = start_thread(block, NULL);
    SHOW(pthread_getname_np(thread, buffer, 16));
    say("%s", buffer);
    SHOW(pthread_setname_np(thread, "second"));
    SHOW(pthread_getname_np(thread, buffer, 16));
    say("%s", buffer);
}

static void *outlive(void *main_thread) {
    join((pthread_t)main_thread);
    exit(6);
}
static void *exit_process(void *unused) { exit(5); }

CASE(endings) {
    pthread_t thread = start_thread(block, NULL);
    nap();
    SHOW(pthread_cancel(thread));
    SHOW(join(thread) == (long)PTHREAD_CANCELED);
    SHOW(reap(CHILD(start_thread(exit_process, NULL); block(NULL))));
    SHOW(reap(CHILD(start_thread(outlive, (void *)pthread_self()); pthread_exit(NULL))));
}
