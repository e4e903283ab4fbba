// Makes pseudo-random changes to credentials and files, starting as root, and prints each result.
// The output must be the same on Linux and in the simulator.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define PROCESSES 200
#define STEPS 25
#define TRY(call) printf("%s: %d", #call, (call) < 0 ? errno : 0); break

static struct __user_cap_header_struct header = {_LINUX_CAPABILITY_VERSION_3, 0};
static struct __user_cap_data_struct sets[2];

static void print_state(const char *path) {
    uid_t user[3];
    gid_t group[3];
    struct stat file = {0};
    getresuid(user, user + 1, user + 2);
    getresgid(group, group + 1, group + 2);
    syscall(SYS_capget, &header, sets);
    stat(path, &file);
    printf(" user %d %d %d %d", user[0], user[1], user[2], setfsuid(-1));
    printf(" group %d %d %d %d", group[0], group[1], group[2], getgroups(0, NULL));
    printf(" sets %x %x %x", sets->effective, sets->permitted, sets->inheritable);
    printf(" %s %d:%d %o\n", path, file.st_uid, file.st_gid, file.st_mode);
}

static void step(void) {
    const char *paths[] = {"a", "b", "a/a", "a/b"};
    const char *path = paths[rand() % 4];
    int a = rand() % 4 - 1;
    int b = rand() % 4 - 1;
    int c = rand() % 4 - 1;
    int mode = rand() & 07777;
    int capability = rand() % 9;
    printf("(%d %d %d %o %d) ", a, b, c, mode, capability);
    switch (rand() % 23) {
    case 0: TRY(setuid(a));
    case 1: TRY(setgid(a));
    case 2: TRY(setreuid(a, b));
    case 3: TRY(setregid(a, b));
    // Whether a call without an effective id resets the file system id depends on the kernel's version.
    case 4: TRY(setresuid(a, abs(b), c));
    case 5: TRY(setresgid(a, abs(b), c));
    case 6: TRY(setfsuid(a));
    case 7: TRY(setgroups(a & 1, &(gid_t){abs(b)}));
    case 8: TRY(prctl(PR_SET_KEEPCAPS, a & 1, 0, 0, 0));
    case 9: TRY(prctl(PR_CAPBSET_DROP, capability, 0, 0, 0));
    case 10: TRY(prctl(PR_CAP_AMBIENT, PR_CAP_AMBIENT_RAISE, capability, 0, 0));
    case 11:
        sets->effective ^= 1 << capability;
        TRY(syscall(SYS_capset, &header, sets));
    case 12:
        sets->inheritable = mode & 0x1fb;
        TRY(syscall(SYS_capset, &header, sets));
    case 13: TRY(mkdir(path, mode));
    case 14: TRY(open(path, O_CREAT | O_EXCL, mode & 0777));
    case 15: TRY(open(path, abs(a)));
    case 16: TRY(chown(path, a, b));
    case 17: TRY(chmod(path, mode));
    case 18: TRY(access(path, mode & 7));
    case 19: TRY(remove(path));
    case 20: TRY(utimensat(AT_FDCWD, path, a > 0 ? NULL : (struct timespec[2]){0}, 0));
    case 21: TRY(kill(getppid(), 0));
    case 22: TRY(chroot("/"));
    }
    print_state(path);
}

int main(int argc, char **argv) {
    setlinebuf(stdout);
    umask(0);
    if (argc > 1) {
        printf("after exec:");
        print_state("a");
        return 0;
    }
    if (setgroups(0, NULL) || mkdir("/users", 01777) || chdir("/users")) return 1;
    for (int seed = 1; seed <= PROCESSES; seed++) {
        if (fork() == 0) {
            srand(seed);
            syscall(SYS_capget, &header, sets);
            for (int count = 0; count < STEPS; count++) step();
            // Linux may reset an effective id that differs from the other ids.
            if (setresgid(-1, getgid(), -1) || setresuid(-1, getuid(), -1)) return 1;
            return execl(argv[0], argv[0], "print", NULL);
        }
        int status;
        if (wait(&status) < 0 || status != 0) return 1;
    }
}
