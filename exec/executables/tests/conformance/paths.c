// Path resolution within one mount, and in /proc.

#include "cases.h"
#include <dirent.h>
#include <sys/socket.h>

// Prints the target of a link, without the directories above that of the case.
static void show_link(const char *path) {
    memset(buffer, 0, 4096);
    if (TRY(readlink(path, buffer, 4095))) return;
    say("%s -> %s", path, strstr(buffer, case_name) ?: buffer);
}

static long number_of(const char *path) {
    struct stat status;
    MUST(stat(path, &status));
    return status.st_ino;
}

// Creates one file of each kind in a new working directory.
static void enter_tree(void) {
    char name[] = "XXXXXX";
    MUST(chdir(mkdtemp(name)));
    close(file_with("f", ""));
    MUST(mkdir("d", 0755));
    MUST(mkdir("d/e", 0755));
    MUST(symlink("f", "lf") | symlink("d", "ld") | symlink("n", "ln") | symlink("n/", "ls"));
}

static long apply(int call, const char *path) {
    switch (call) {
    case 0: return open(path, O_CREAT | O_WRONLY, 0644);
    case 1: return open(path, O_CREAT | O_EXCL, 0644);
    case 2: return open(path, O_NOFOLLOW);
    case 3: return readlink(path, buffer, 99);
    case 4: return mkdir(path, 0755);
    case 5: return rmdir(path);
    case 6: return unlink(path);
    case 7: return link("f", path);
    case 8: return link(path, "f");
    case 9: return rename("f", path);
    case 10: return rename("d/e", path);
    default: return rename(path, "d/e/new");
    }
}

CASE(every_call_on_every_ending) {
    const char *paths[] = {"",   "f",   "f/", "f/.", "d",   "d/", "d/.", "d/..", "d/./",
                           "n/", "n/.", "lf", "lf/", "ld/", "ln", "ln/", "ls"};
    for (int i = 0; i < sizeof paths / sizeof *paths; i++)
        for (int call = 0; call < 12; call++) {
            enter_tree();
            say("call %d on `%s`: %d", call, paths[i], apply(call, paths[i]) < 0 ? errno : 0);
            MUST(chdir(".."));
        }
}

CASE(descriptors_follow_their_own_name) {
    dup2(file_with("a", "text"), 40);
    MUST(link("a", "b"));
    dup2(open("b", O_PATH), 41);
    MUST(rename("a", "c"));
    show_link("/proc/self/fd/40");
    show_link("/dev/fd/41");
    MUST(unlink("c"));
    MUST(link("b", "c"));
    MUST(rename("c", "d"));
    show_link("/proc/self/fd/40");
    DATA(get(open("/proc/self/fd/../fd//40", O_RDONLY), 9));
    TRY(open("/proc/self/fd/40", O_NOFOLLOW));
    TRY(open("/proc/self/fd/40/", O_RDONLY));
    show_link("/proc/self/fd/040");
    SHOW(fchmod(41, 0600));
    dup2(memfd_create("name", 0), 41);
    show_link("/proc/self/fd/41");
    close(41);
    show_link("/proc/self/fd/41");
}

CASE(removed_working_directory) {
    MUST(mkdir("d", 0755));
    MUST(chdir("d"));
    MUST(rename("../d", "../e"));
    show_link("/proc/self/cwd");
    MUST(rmdir("../e"));
    show_link("/proc/self/cwd");
    SHOW(syscall(SYS_getcwd, buffer, 4096));
    SHOW(syscall(SYS_getdents64, open("/proc/self/cwd", O_RDONLY), buffer, 4096));
    SHOW(mkdir("new", 0755));
    SHOW(chdir(".."));
    show_link("/proc/self/cwd");
}

CASE(removed_parent) {
    long top = number_of(".");
    MUST(mkdir("d", 0755));
    MUST(mkdir("d/e", 0755));
    MUST(chdir("d/e"));
    MUST(rmdir("../e"));
    MUST(rmdir("../../d"));
    MUST(fsync(open("../..", O_RDONLY)));
    SHOW(number_of("../..") == top);
}

CASE(operations_that_proc_refuses) {
    SHOW(fallocate(open("/proc/self/comm", O_WRONLY), FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, 9));
    dup2(socket(AF_UNIX, SOCK_STREAM, 0), 40);
    TRY(open("/proc/self/fd/40", O_RDWR));
}

CASE(spellings_of_proc) {
    long number = number_of("/proc/self/status");
    MUST(symlink("/proc", "p"));
    SHOW(number_of("p/./self//status") == number);
    SHOW(number_of("/proc/thread-self/../../status") == number);
    SHOW(number_of("/proc/self/root/proc/sys/../self/status") == number);
    int descriptors = MUST(open("/proc/self/fd", O_RDONLY));
    dup2(file_with("f", "late"), 40);
    DATA(get(openat(descriptors, "40", O_RDONLY), 9));
    DATA(get(openat(descriptors, "../cwd/f", O_RDONLY), 9));
    TRY(openat(descriptors, "../../uptime", O_RDONLY));
    TRY(open("/proc/self/new", O_CREAT, 0644));
    TRY(open("/proc/0", O_RDONLY));
    TRY(open("/proc/self/task/1", O_RDONLY));
    DIR *own = opendir("/proc/self");
    for (struct dirent *entry; (entry = readdir(own));)
        if (!strcmp(entry->d_name, "status")) SHOW(entry->d_type);
}

CASE(proc_is_generated_when_read) {
    int name = MUST(open("/proc/self/comm", O_RDONLY));
    int writer = MUST(open("/proc/self/comm", O_WRONLY | O_TRUNC));
    MUST(put(writer, "first"));
    DATA(get(name, 2));
    MUST(put(writer, "second"));
    DATA(get(name, 99));
    DATA(pread(name, buffer, 99, 0));
    TRY(mmap(NULL, 1, PROT_READ, MAP_PRIVATE, name, 0));

    pid_t child = CHILD(pause());
    sprintf(buffer, "/proc/%d", child);
    int directory = MUST(open(buffer, O_RDONLY));
    int status = MUST(openat(directory, "status", O_RDONLY));
    kill(child, SIGKILL);
    reap(child);
    SHOW(get(status, 99));
    SHOW(openat(directory, "stat", O_RDONLY) < 0);
}
