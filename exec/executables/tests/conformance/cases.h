// The framework of the conformance programs. Each case runs in its own process and directory, and
// prints what it observes. The output must not depend on timing, the user or the kernel version.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define MS 1000000L

static struct test_case {
    const char *name;
    void (*run)(void);
} cases[64];
static int case_count;
static const char *case_name = "";
// The prefix of the lines of a second process whose output interleaves with that of the first.
static const char *speaker = "";
static char buffer[1 << 16];

#define CASE(name)                                                                                 \
    static void case_##name(void);                                                                 \
    __attribute__((constructor)) static void register_##name(void) {                               \
        cases[case_count++] = (struct test_case){#name, case_##name};                              \
    }                                                                                              \
    static void case_##name(void)

// Prints one line with a single write.
static void say(const char *format, ...) {
    char line[1024];
    va_list args;
    va_start(args, format);
    int len = snprintf(line, 100, "%s%s: ", speaker, case_name);
    vsnprintf(line + len, 900, format, args);
    va_end(args);
    strcat(line, "\n");
    if (write(1, line, strlen(line)) < 0) _exit(1);
}

static long show(int line, const char *text, long result) {
    if (result == -1)
        say("%d: %s fails: %s", line, text, strerror(errno));
    else
        say("%d: %s = %ld", line, text, result);
    return result;
}

static long must(int line, const char *text, long result) {
    if (result != -1) return result;
    say("%d: BROKEN CASE: %s: %s", line, text, strerror(errno));
    _exit(1);
}

// Prints the value of an expression, or errno if it is -1.
#define SHOW(...) show(__LINE__, #__VA_ARGS__, (long)(__VA_ARGS__))
// Prints only whether a call fails, for results such as descriptors and addresses.
#define TRY(...) show(__LINE__, #__VA_ARGS__, (long)(__VA_ARGS__) == -1 ? -1 : 0)
// Evaluates a step that has to succeed.
#define MUST(...) must(__LINE__, #__VA_ARGS__, (long)(__VA_ARGS__))
// Prints the result of a call that fills `buffer`, and the bytes.
#define DATA(...) show_data(SHOW(__VA_ARGS__))
// Runs statements in a child process, and evaluates to its id.
#define CHILD(...)                                                                                 \
    ({                                                                                             \
        pid_t child_ = MUST(fork());                                                               \
        if (!child_) {                                                                             \
            __VA_ARGS__;                                                                           \
            _exit(0);                                                                              \
        }                                                                                          \
        child_;                                                                                    \
    })

static void show_data(long len) {
    char text[65] = "";
    for (int i = 0; i < len && i < 64; i++) text[i] = buffer[i] >= ' ' ? buffer[i] : '.';
    if (len > 0) say("  \"%s\"", text);
}

// Waits for a child. Returns its exit code, or 1000 plus the signal that has killed it.
static int reap(pid_t child) {
    int status;
    MUST(TEMP_FAILURE_RETRY(waitpid(child, &status, 0)));
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1000 + WTERMSIG(status);
}

static long put(int fd, const char *text) { return write(fd, text, strlen(text)); }
static long get(int fd, size_t len) { return read(fd, buffer, len); }

static int file_with(const char *path, const char *text) {
    int fd = MUST(open(path, O_RDWR | O_CREAT | O_TRUNC, 0755));
    MUST(put(fd, text));
    MUST(lseek(fd, 0, SEEK_SET));
    return fd;
}

static void set_nonblocking(int fd, int is_set) { MUST(ioctl(fd, FIONBIO, &is_set)); }

static int readable_bytes(int fd) {
    int count;
    return ioctl(fd, FIONREAD, &count) ? -1 : count;
}

// Returns the current events of a descriptor.
static int events(int fd) {
    struct pollfd entry = {fd, POLLIN | POLLOUT | POLLRDHUP};
    MUST(poll(&entry, 1, 0));
    return entry.revents;
}

// Waits for one of the events, or for an error or a hangup.
static void await(int fd, short wanted) {
    MUST(TEMP_FAILURE_RETRY(poll(&(struct pollfd){fd, wanted}, 1, -1)));
}

static long now_ns(clockid_t clock) {
    struct timespec time;
    MUST(clock_gettime(clock, &time));
    return time.tv_sec * 1000 * MS + time.tv_nsec;
}

static struct timespec timespec_of(long ns) {
    return (struct timespec){ns / (1000 * MS), ns % (1000 * MS)};
}

// Makes it likely that another thread has blocked. No result may depend on it.
static void nap(void) { usleep(5000); }

static atomic_int caught[65];
static void count_signal(int signal) { caught[signal]++; }

static void handle(int signal, void (*handler)(), int flags) {
    MUST(sigaction(signal, &(struct sigaction){.sa_handler = handler, .sa_flags = flags}, NULL));
}

static sigset_t set_of(int signal) {
    sigset_t set;
    sigemptyset(&set);
    if (signal) sigaddset(&set, signal);
    return set;
}

static void mask(int how, int signal) {
    sigset_t set = set_of(signal);
    pthread_sigmask(how, &set, NULL);
}

// Sends SIGALRM repeatedly, so that a signal arrives while the next call blocks.
static void start_interrupts(void (*handler)(), int flags) {
    handle(SIGALRM, handler, flags);
    MUST(setitimer(ITIMER_REAL, &(struct itimerval){{0, 3000}, {0, 3000}}, NULL));
}

static void *shared_memory(void) {
    return (void *)MUST(
        mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0));
}

static pthread_t start_thread(void *(*run)(void *), void *argument) {
    pthread_t thread;
    MUST(pthread_create(&thread, NULL, run, argument) ? -1 : 0);
    return thread;
}

static long join(pthread_t thread) {
    void *result;
    MUST(pthread_join(thread, &result) ? -1 : 0);
    return (long)result;
}

// Makes permissions apply even if the native run is by root.
static void drop_privileges(void) {
    if (geteuid() != 0) return;
    MUST(chown(".", 1000, -1));
    MUST(setuid(1000));
}

static pid_t running_case;
static void kill_case(int signal) { kill(running_case, SIGKILL); }

// Removes the effects of the environment in which the program was started.
static void enter_case(const char *name) {
    for (int signal = 1; signal < 32; signal++) sigaction(signal, &(struct sigaction){0}, NULL);
    mask(SIG_SETMASK, 0);
    umask(022);
    mkdir(name, 0755);
    MUST(chmod(name, 0755)); // Clears an inherited set-group-ID bit.
    MUST(chdir(name));
}

static void run_case(struct test_case test) {
    case_name = test.name;
    running_case = CHILD(enter_case(test.name), test.run());
    // A case that hangs in the simulator is killed after a limit in virtual time.
    handle(SIGALRM, kill_case, 0);
    alarm(getenv("SIM_HOST") ? 600 : 0);
    int status = reap(running_case);
    alarm(0);
    if (status) say("BROKEN CASE: status %d", status);
}

#ifndef HAS_MAIN
int main(void) {
    for (int i = 0; i < case_count; i++) run_case(cases[i]);
}
#endif
