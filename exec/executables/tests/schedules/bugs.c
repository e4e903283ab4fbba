// Usage: bugs CASE [fixed]. Each bug has a correct twin, which the second argument selects.
#include <assert.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static int is_fixed;
static pthread_mutex_t first = PTHREAD_MUTEX_INITIALIZER, second = PTHREAD_MUTEX_INITIALIZER;
static int counter;
static struct item { volatile long value; } *shared;

static void *forwards(void *unused) {
    pthread_mutex_lock(&first);
    pthread_mutex_lock(&second);
    pthread_mutex_unlock(&second);
    pthread_mutex_unlock(&first);
    return unused;
}

static void *backwards(void *unused) {
    pthread_mutex_lock(&second);
    pthread_mutex_lock(&first);
    pthread_mutex_unlock(&first);
    pthread_mutex_unlock(&second);
    return unused;
}

static void *use(void *unused) {
    pthread_mutex_lock(&first);
    struct item *item = shared;
    if (!is_fixed) pthread_mutex_unlock(&first);
    assert(!item || item->value == 42);
    if (is_fixed) pthread_mutex_unlock(&first);
    return unused;
}

static void *release(void *unused) {
    pthread_mutex_lock(&first);
    free(shared);
    shared = NULL;
    pthread_mutex_unlock(&first);
    return unused;
}

static void *increment(void *unused) {
    if (is_fixed) __asm__("lock incl %0" : "+m"(counter));
    else __asm__("incl %0" : "+m"(counter));
    return unused;
}

static volatile int length, capacity, has_shut_down;

// One thread that completes both stores hides the bug.
static void *grow(void *unused) {
    if (is_fixed) capacity = 8;
    length = 8;
    capacity = 8;
    return unused;
}

static void *check_bounds(void *unused) {
    int used = length;
    assert(used <= capacity);
    return unused;
}

static void *flush_later(void *unused) {
    assert(!has_shut_down);
    return unused;
}

static void run_both(void *(*one)(void *), void *(*other)(void *)) {
    pthread_t threads[2];
    pthread_create(&threads[0], NULL, one, NULL);
    pthread_create(&threads[1], NULL, other, NULL);
    pthread_join(threads[0], NULL);
    pthread_join(threads[1], NULL);
}

static void ignore(int signal) { (void)signal; }

int main(int argc, char **argv) {
    is_fixed = argc > 2;
    if (!strcmp(argv[1], "lock-order")) {
        run_both(forwards, is_fixed ? forwards : backwards);
    } else if (!strcmp(argv[1], "use-after-free")) {
        shared = malloc(sizeof *shared);
        shared->value = 42;
        run_both(use, release);
    } else if (!strcmp(argv[1], "increment")) {
        run_both(increment, increment);
        assert(counter == 2);
    } else if (!strcmp(argv[1], "crowd")) {
        pthread_t threads[30];
        for (int i = 0; i < 29; i++) pthread_create(&threads[i], NULL, grow, NULL);
        pthread_create(&threads[29], NULL, check_bounds, NULL);
        for (int i = 0; i < 30; i++) pthread_join(threads[i], NULL);
    } else if (!strcmp(argv[1], "exit")) {
        pthread_t flusher;
        pthread_create(&flusher, NULL, flush_later, NULL);
        if (is_fixed) pthread_join(flusher, NULL);
        has_shut_down = 1;
    } else if (!strcmp(argv[1], "waits")) {
        sleep(3600);
        pthread_mutex_lock(&first);
        pthread_mutex_timedlock(&first, &(struct timespec){time(NULL) + 3600, 0});
        signal(SIGALRM, ignore);
        alarm(3600);
        pause();
    } else if (!strcmp(argv[1], "jit")) {
        unsigned char *code = mmap(NULL, 4096, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
        *code = 0xc3; // ret
        mprotect(code, 4096, PROT_READ | PROT_EXEC);
        ((void (*)(void))code)();
    } else {
        abort();
    }
}
