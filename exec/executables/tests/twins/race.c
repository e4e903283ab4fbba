// Two workers increment a counter. The argument names the bug, if any: `thread-race` and
// `process-race` omit the lock. No system call separates the load from the store.
//
// The rest is what breakpoints must not disturb.
#include <assert.h>
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

static struct { volatile long lock, total, own[2]; } *shared;
static int is_correct;
static volatile int traps;

static void increment(long worker) {
    while (is_correct && __sync_lock_test_and_set(&shared->lock, 1)) {}
    long total = shared->total;
    shared->total = total + 1;
    shared->own[worker]++;
    long expected = shared->own[0] + shared->own[1];
    assert(shared->total >= expected);
    __sync_lock_release(&shared->lock);
}

static void *work(void *worker) {
    for (;; usleep(20000 + 7000 * (long)worker)) increment((long)worker);
}

// Has a jump over a `lock` prefix, and returns embedded data that looks like two stores.
int unusual_code(int *counter);
asm(".text; unusual_code: .cfi_startproc; test %rdi, %rdi; jz 1f; lock; 1: incl (%rdi);"
    "jmp 3f; 2: .long 0x07890789; 3: mov 2b(%rip), %eax; ret; .cfi_endproc");

static void count_trap(int signal) { traps++; }

static void use_code(void) {
    int status, counter = 0, before = traps;
    assert(unusual_code(&counter) == 0x07890789 && counter == 1);
    asm volatile("int3");
    assert(traps == before + 1);
    if (!fork()) _exit(atoi("0"));
    assert(wait(&status) > 0 && status == 0);
    assert(system("exit 0") == 0);

    void *library = dlopen("libm.so.6", RTLD_NOW);
    double (*cosine)(double) = dlsym(library, "cos");
    for (int i = 0; i < 5; i++, usleep(100000)) assert(cosine(1) > 0.54);
    dlclose(library);
    char *code = mmap((void *)((long)cosine & -4096), 4096, PROT_READ | PROT_WRITE | PROT_EXEC,
                      MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memset(code, 0xcc, 4096);
    usleep(500000);
    for (int i = 0; i < 4096; i++) assert(code[i] == (char)0xcc);
    munmap(code, 4096);
}

int main(int argc, char **argv) {
    is_correct = strcmp(argv[1], "correct") == 0;
    int forks = strcmp(argv[1], "process-race") == 0;
    shared = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_ANONYMOUS | (forks ? MAP_SHARED : MAP_PRIVATE), -1, 0);
    if (forks) work((void *)(long)!fork());
    pthread_t thread;
    pthread_create(&thread, NULL, work, (void *)0);
    pthread_create(&thread, NULL, work, (void *)1);
    signal(SIGTRAP, count_trap);
    while (is_correct) use_code();
    pause();
}
