// Creating processes, executing programs and waiting for children.

#define HAS_MAIN
#include "cases.h"
#include <spawn.h>
#include <sys/prctl.h>
#include <sys/resource.h>

static char self[4096];
static char *inspect[] = {"name", "inspect", "", NULL};

// Prints what a process has inherited across execve.
static int show_inherited(int count, char **args) {
    sigset_t blocked, pending;
    stack_t stack;
    case_name = "after execve";
    sigprocmask(SIG_BLOCK, NULL, &blocked);
    sigpending(&pending);
    sigaltstack(NULL, &stack);
    prctl(PR_GET_NAME, buffer);
    say("%s (%s), %d arguments, X=%s, open %d %d, main thread %d", args[0], buffer, count,
        getenv("X") ?: "", fcntl(40, F_GETFD), fcntl(41, F_GETFD), syscall(SYS_gettid) == getpid());
    say("blocked %d, pending %d, ignored %d, default %d, stack %d, alarm %d, umask %o",
        sigismember(&blocked, SIGUSR1), sigismember(&pending, SIGUSR1),
        signal(SIGUSR2, SIG_DFL) == SIG_IGN, signal(SIGHUP, SIG_DFL) == SIG_DFL, stack.ss_flags,
        alarm(0) > 0, umask(0));
    return 7;
}

static void *execute(void *unused) {
    return (void *)(long)execve(self, inspect, (char *[]){"X=1", NULL});
}

CASE(execve) {
    int fd = file_with("f", "");
    dup2(fd, 40);
    dup3(fd, 41, O_CLOEXEC);
    umask(077);
    signal(SIGUSR2, SIG_IGN);
    handle(SIGHUP, count_signal, 0);
    mask(SIG_BLOCK, SIGUSR1);
    sigaltstack(&(stack_t){buffer, 0, sizeof buffer}, NULL);
    SHOW(reap(CHILD(raise(SIGUSR1); alarm(1000); execute(NULL))));
    SHOW(reap(CHILD(start_thread(execute, NULL); pause())));
    symlink(self, "alias");
    SHOW(reap(CHILD(execv("alias", inspect))));
    SHOW(reap(CHILD(fexecve(open("/bin/sh", O_RDONLY | O_CLOEXEC),
                            (char *[]){"sh", "-c", "exit 4", NULL}, environ))));
}

CASE(execve_errors) {
    static char large[200000];
    close(file_with("text", "text"));
    close(file_with("orphan", "#!/none\n"));
    close(file_with("plain", "#!/bin/sh\n"));
    chmod("plain", 0644);
    SHOW(execv("none", inspect));
    SHOW(execv(".", inspect));
    SHOW(execv("text", inspect));
    SHOW(execv("orphan", inspect));
    SHOW(execv("plain", inspect));
    memset(large, 'x', sizeof large - 1);
    SHOW(execl(self, "name", large, NULL));
}

CASE(scripts) {
    close(file_with("script", "#! /bin/sh -e\necho \"script: $0 $# $*\" | cat\nfalse\nexit 9\n"));
    close(file_with("outer", "#!./script one  two \n"));
    SHOW(reap(CHILD(execl("./script", "ignored", "a", "b c", NULL))));
    SHOW(reap(CHILD(execl("outer", "ignored", "a", NULL))));
    SHOW(system("exit 3"));
    DATA(fread(buffer, 1, 99, popen("echo a; echo b >f; cat <f", "r")));
}

CASE(vfork_and_spawn) {
    static volatile int shared;
    pid_t child = vfork();
    if (!child) nap(), shared = 1, _exit(2);
    SHOW(shared);
    SHOW(reap(child));
    SHOW(reap(CHILD(shared = 2)));
    SHOW(shared);
    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_addopen(&actions, 41, "f", O_CREAT | O_RDWR, 0644);
    SHOW(posix_spawn(&child, self, &actions, NULL, inspect, environ) ?: reap(child));
    SHOW(fcntl(41, F_GETFD));
    SHOW(posix_spawn(&child, "none", NULL, NULL, inspect, environ));
    SHOW(wait(NULL));
}

CASE(waiting) {
    siginfo_t info;
    pid_t child = CHILD(pause());
    SHOW(waitpid(child, NULL, WNOHANG));
    SHOW(waitpid(getppid(), NULL, 0));
    SHOW(waitpid(child, NULL, WNOHANG | 0x100));
    SHOW(waitid(P_ALL, 0, &info, WNOHANG));
    SHOW(waitid(P_ALL, 0, &info, WEXITED | WNOHANG));
    SHOW(info.si_pid);
    kill(child, SIGTERM);
    SHOW(waitid(P_PID, child, &info, WEXITED | WNOWAIT));
    SHOW(info.si_code);
    SHOW(info.si_status);
    waitid(P_PID, child, &info, WSTOPPED | WNOHANG);
    SHOW(kill(child, SIGKILL));
    SHOW(reap(child));
    SHOW(kill(child, 0));
    SHOW(reap(CHILD(_exit(0x1ff))));
}

CASE(usage_of_children) {
    struct rusage usage;
    getrusage(RUSAGE_CHILDREN, &usage);
    SHOW(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
    SHOW(getrusage(9, &usage));
    reap(CHILD(while (clock() < 5000){}));
    getrusage(RUSAGE_CHILDREN, &usage);
    SHOW(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec >= 4000);
}

CASE(process_groups) {
    pid_t first = CHILD(pause()), second = CHILD(pause());
    SHOW(setpgid(first, second));
    SHOW(setpgid(first, 0));
    SHOW(setpgid(second, first));
    SHOW(getpgid(second) == first);
    SHOW(setpgid(getppid(), 0));
    SHOW(setpgid(0, -1));
    SHOW(waitpid(0, NULL, WNOHANG));
    SHOW(kill(-first, SIGTERM));
    TRY(waitpid(-first, NULL, 0));
    TRY(waitpid(-first, NULL, 0));
    SHOW(kill(-first, 0));
}

CASE(daemon) {
    int ends[2];
    pipe(ends);
    CHILD(
        SHOW(setsid() == getpid()); SHOW(setsid()); SHOW(setpgid(0, 0)); pid_t leader = getpid();
        CHILD(while (getppid() == leader) nap(); SHOW(getsid(0) == leader); put(ends[1], "alive")));
    close(ends[1]);
    DATA(get(ends[0], 9));
    SHOW(get(ends[0], 9));
    TRY(wait(NULL));
    SHOW(wait(NULL));
}

CASE(parent_death_signal) {
    int ready[2], alive[2];
    pipe(ready);
    pipe(alive);
    reap(CHILD(CHILD(prctl(PR_SET_PDEATHSIG, SIGKILL); put(ready[1], "x"); pause());
               get(ready[0], 1)));
    close(alive[1]);
    SHOW(get(alive[0], 1));
}

int main(int count, char **args) {
    if (count > 1) return show_inherited(count, args);
    MUST(readlink("/proc/self/exe", self, sizeof self - 1));
    for (int i = 0; i < case_count; i++) run_case(cases[i]);
}
