// Masks, handlers and interrupted calls.

#include "cases.h"
#include <setjmp.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <xmmintrin.h>

static int is_blocked(int signal) {
    sigset_t set;
    pthread_sigmask(SIG_BLOCK, NULL, &set);
    return sigismember(&set, signal);
}

static int is_pending(int signal) {
    sigset_t set;
    sigpending(&set);
    return sigismember(&set, signal);
}

static void describe(int signal, siginfo_t *info, ucontext_t *context) {
    say("signal %d, code %d, value %d, own %d, blocked %d", signal, info->si_code, info->si_int,
        info->si_pid == getpid(), is_blocked(signal));
}

CASE(masks_and_queues) {
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, NULL);
    SHOW(is_blocked(SIGKILL));
    handle(SIGUSR1, describe, SA_SIGINFO);
    handle(SIGUSR2, describe, SA_SIGINFO);
    handle(SIGRTMIN, describe, SA_SIGINFO);
    for (int i = 1; i < 3; i++)
        sigqueue(getpid(), SIGRTMIN, (union sigval){i}), kill(getpid(), SIGUSR1), raise(SIGUSR2);
    SHOW(is_pending(SIGUSR1));
    SHOW(reap(CHILD(_exit(is_pending(SIGUSR1) + 2 * is_blocked(SIGUSR1)))));
    mask(SIG_SETMASK, 0);
    SHOW(is_pending(SIGUSR1));
}

CASE(ignoring) {
    mask(SIG_BLOCK, SIGUSR1);
    raise(SIGUSR1);
    signal(SIGUSR1, SIG_IGN);
    SHOW(is_pending(SIGUSR1));
    raise(SIGUSR1);
    SHOW(is_pending(SIGUSR1));
    mask(SIG_BLOCK, SIGWINCH);
    kill(getpid(), SIGWINCH);
    SHOW(is_pending(SIGWINCH));
    signal(SIGWINCH, SIG_DFL);
    SHOW(is_pending(SIGWINCH));
    SHOW(sigaction(SIGKILL, &(struct sigaction){0}, NULL));
    SHOW(kill(getpid(), 65));
    SHOW(kill(getpid(), 0));
    SHOW(syscall(SYS_tgkill, getppid(), getpid(), 0));
    SHOW(syscall(SYS_tkill, 0, 0));
    int signals[] = {SIGHUP, SIGTERM, SIGURG, SIGCONT, SIGCHLD, SIGIO, SIGRTMAX};
    for (int i = 0; i < 7; i++) SHOW(reap(CHILD(raise(signals[i]))));
}

static void nest(int signal) {
    int depth = ++caught[signal];
    say("enter %d", depth);
    if (depth == 1) raise(SIGUSR2), raise(signal);
    say("leave %d", depth);
}

static void block_on_return(int signal, siginfo_t *info, ucontext_t *context) {
    sigaddset(&context->uc_sigmask, SIGHUP);
}

CASE(nested_handlers) {
    struct sigaction action = {.sa_handler = nest, .sa_mask = set_of(SIGUSR2)};
    handle(SIGUSR2, describe, SA_SIGINFO);
    handle(SIGUSR1, nest, 0);
    raise(SIGUSR1);
    caught[SIGUSR1] = 0;
    handle(SIGUSR1, nest, SA_NODEFER);
    raise(SIGUSR1);
    caught[SIGUSR1] = 0;
    sigaction(SIGUSR1, &action, NULL);
    raise(SIGUSR1);
    handle(SIGUSR1, count_signal, SA_RESETHAND);
    raise(SIGUSR1);
    sigaction(SIGUSR1, NULL, &action);
    SHOW(action.sa_handler == SIG_DFL);
    handle(SIGUSR1, block_on_return, SA_SIGINFO);
    raise(SIGUSR1);
    SHOW(is_blocked(SIGHUP));
}

static int ends[2];
static void feed(int signal) {
    if (++caught[signal] == 3) put(ends[1], "x");
}

CASE(restarted_calls) {
    pipe(ends);
    start_interrupts(feed, SA_RESTART);
    DATA(get(ends[0], 9));
    SHOW(poll(NULL, 0, -1));
    SHOW(select(0, NULL, NULL, NULL, NULL));
    SHOW(pause());
    SHOW(epoll_wait(epoll_create1(0), (void *)buffer, 1, -1));
    pid_t child = CHILD(usleep(10000));
    SHOW(waitpid(child, NULL, 0) == child);
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    setsockopt(ends[0], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){1000}, 16);
    SHOW(get(ends[0], 1));
}

CASE(interrupted_calls) {
    pipe(ends);
    fcntl(ends[1], F_SETPIPE_SZ, 4096);
    pid_t child = CHILD(pause());
    start_interrupts(count_signal, 0);
    SHOW(get(ends[0], 1));
    SHOW(write(ends[1], buffer, 9000));
    SHOW(write(ends[1], buffer, 9000));
    SHOW(wait(NULL));
    kill(child, SIGKILL);
    SHOW(reap(child));
}

CASE(waiting_for_signals) {
    sigset_t none = set_of(0), set = set_of(SIGUSR1);
    siginfo_t info;
    handle(SIGUSR1, count_signal, SA_RESTART);
    mask(SIG_BLOCK, SIGUSR1);
    reap(CHILD(kill(getppid(), SIGUSR1)));
    SHOW(sigsuspend(&none));
    SHOW(caught[SIGUSR1]);
    SHOW(is_blocked(SIGUSR1));
    SHOW(sigtimedwait(&set, &info, &(struct timespec){0}));
    SHOW(sigtimedwait(&set, &info, &(struct timespec){0, MS}));
    pid_t child = CHILD(nap(); kill(getppid(), SIGWINCH); kill(getppid(), SIGUSR1));
    SHOW(sigwaitinfo(&set, &info));
    SHOW(info.si_pid == child);
    SHOW(info.si_uid == getuid());
    SHOW(caught[SIGUSR1]);
}

static __thread volatile int handled_here;
static void note_thread(int signal) { handled_here = 1; }

static void *receive(void *unused) {
    sigset_t none = set_of(0);
    sigsuspend(&none);
    return (void *)(long)handled_here;
}

static void *accept_signal(void *unused) {
    sigset_t set = set_of(SIGUSR1);
    return (void *)(long)sigwaitinfo(&set, NULL);
}

CASE(threads) {
    handle(SIGUSR1, note_thread, 0);
    mask(SIG_BLOCK, SIGUSR1);
    pthread_t thread = start_thread(receive, NULL);
    nap();
    kill(getpid(), SIGUSR1);
    SHOW(join(thread));
    thread = start_thread(receive, NULL);
    pthread_kill(thread, SIGUSR1);
    SHOW(join(thread));
    thread = start_thread(accept_signal, NULL);
    nap();
    kill(getpid(), SIGUSR1);
    SHOW(join(thread));
    SHOW(handled_here);
}

static sigjmp_buf escape;
static char *page, alternate[1 << 16];

static void unprotect(int signal, siginfo_t *info) {
    SHOW(info->si_code);
    SHOW((char *)info->si_addr - page);
    mprotect(page, 4096, PROT_WRITE);
}

static void jump_out(int signal, siginfo_t *info) {
    stack_t stack;
    sigaltstack(NULL, &stack);
    say("signal %d, code %d, stack flags %d", signal, info->si_code, stack.ss_flags);
    siglongjmp(escape, 1);
}

static int recurse(volatile char *previous) {
    volatile char frame[2000];
    frame[0] = *previous;
    return frame[0] ? 0 : recurse(frame) + frame[0];
}

static void *overflow_stack(void *unused) {
    sigaltstack(&(stack_t){alternate, 0, sizeof alternate}, NULL);
    if (!sigsetjmp(escape, 1)) recurse("");
    return NULL;
}

CASE(faults) {
    page = mmap(NULL, 4096, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    SHOW(reap(CHILD(signal(SIGSEGV, SIG_IGN); *page = 1)));
    SHOW(reap(CHILD(abort())));
    handle(SIGSEGV, unprotect, SA_SIGINFO);
    SHOW(reap(CHILD(mask(SIG_BLOCK, SIGSEGV); *page = 1)));
    *(volatile char *)(page + 9) = 4;
    SHOW(page[9]);
    handle(SIGFPE, jump_out, SA_SIGINFO);
    handle(SIGILL, jump_out, SA_SIGINFO);
    handle(SIGTRAP, jump_out, SA_SIGINFO);
    if (!sigsetjmp(escape, 1))
        __asm__ volatile("xor %%ecx, %%ecx; div %%ecx" ::: "eax", "ecx", "edx");
    if (!sigsetjmp(escape, 1)) __asm__ volatile("ud2");
    if (!sigsetjmp(escape, 1)) __asm__ volatile("int3");
    if (!sigsetjmp(escape, 1)) raise(SIGTRAP);
    handle(SIGSEGV, jump_out, SA_SIGINFO | SA_ONSTACK);
    if (!sigsetjmp(escape, 1)) raise(SIGSEGV);
    pthread_t thread;
    pthread_attr_t small;
    pthread_attr_init(&small);
    pthread_attr_setstacksize(&small, 1 << 17);
    pthread_create(&thread, &small, overflow_stack, NULL);
    join(thread);
    SHOW(is_blocked(SIGSEGV));
}

static void clobber(int signal) {
    SHOW(_MM_GET_ROUNDING_MODE());
    _MM_SET_ROUNDING_MODE(_MM_ROUND_DOWN);
    __asm__ volatile("pxor %%xmm7, %%xmm7; xor %%r8d, %%r8d" ::: "xmm7", "r8");
}

CASE(registers_are_preserved) {
    long call = SYS_kill, vector, general;
    handle(SIGUSR1, clobber, 0);
    _MM_SET_ROUNDING_MODE(_MM_ROUND_UP);
    __asm__ volatile("mov $77, %%r8; movq %%r8, %%xmm7; syscall; movq %%xmm7, %1; mov %%r8, %2"
                     : "+a"(call), "=r"(vector), "=r"(general)
                     : "D"((long)getpid()), "S"((long)SIGUSR1)
                     : "rcx", "r8", "r11", "xmm7", "memory");
    SHOW(call);
    SHOW(vector);
    SHOW(general);
    SHOW(_MM_GET_ROUNDING_MODE());
    SHOW(reap(CHILD(_exit(_MM_GET_ROUNDING_MODE() == _MM_ROUND_UP))));
}

CASE(sigchld) {
    sigset_t set = set_of(SIGCHLD);
    siginfo_t info;
    mask(SIG_BLOCK, SIGCHLD);
    pid_t child = CHILD(raise(SIGTERM));
    sigwaitinfo(&set, &info);
    SHOW(info.si_code);
    SHOW(info.si_status);
    SHOW(info.si_pid == child);
    reap(child);
    signal(SIGCHLD, SIG_IGN);
    CHILD(nap());
    SHOW(wait(NULL));
    SHOW(is_pending(SIGCHLD));
    handle(SIGCHLD, count_signal, SA_NOCLDWAIT);
    CHILD(nap());
    SHOW(wait(NULL));
    SHOW(is_pending(SIGCHLD));
}
