// Checks paths against the mounts in mounts.txt, as root, and after `chroot`. `exec/ci/mounts.sh`
// confirms every expectation on Linux.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <link.h>
#include <linux/magic.h>
#include <mntent.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

static int failures;
static char text[4096];

static void check(int line, const char *code, int holds) {
    if (!holds) printf("line %d: %s (%m)\n", line, code);
    failures += !holds;
}

#define HOLDS(...) check(__LINE__, #__VA_ARGS__, (errno = 0, __VA_ARGS__))
#define WORKS(...) HOLDS((__VA_ARGS__) >= 0)
#define FAILS(error, ...) HOLDS((__VA_ARGS__) < 0 && errno == error)

static int create(const char *path) { return open(path, O_CREAT | O_RDWR, 0644); }
static int is_cwd(const char *path) { return getcwd(text, sizeof text) && !strcmp(text, path); }

static int links_to(const char *link, const char *target) {
    memset(text, 0, sizeof text);
    return readlink(link, text, sizeof text) > 0 && !strcmp(text, target);
}

static struct stat status_of(const char *path) {
    struct stat status = {0};
    WORKS(stat(path, &status));
    return status;
}

static int is_same(const char *a, const char *b) {
    return status_of(a).st_dev == status_of(b).st_dev && status_of(a).st_ino == status_of(b).st_ino;
}

static int is_listed(const char *path, const char *option) {
    FILE *table = setmntent("/proc/mounts", "r");
    for (struct mntent *entry; (entry = getmntent(table));)
        if (!strcmp(entry->mnt_dir, path)) return hasmntopt(entry, option) != NULL;
    return 0;
}

static void parents(void) {
    HOLDS(!chdir("/a/sub") && is_cwd("/a/sub") && is_same("..", "/a"));
    HOLDS(!chdir("/sub") && is_cwd("/sub") && is_same("..", "/"));
    HOLDS(!chdir("/a/nested/../../x/b/..") && is_cwd("/x"));
    HOLDS(is_same("/../..", "/"));
    int twin = open("/x/b", O_PATH);
    HOLDS(!chdir("/a") && !fchdir(twin) && is_cwd("/x/b"));
    WORKS(mkdir("/sub/escapes", 0755));
    WORKS(chdir("/sub/escapes"));
    WORKS(rename("/a/sub/escapes", "/a/escaped"));
    FAILS(ENOENT, chdir(".."));
    WORKS(chdir("/"));
}

static void mount_points(void) {
    WORKS(create("/a/nested/inner"));
    FAILS(ENOENT, access("/x/b/nested/inner", F_OK));
    FAILS(EBUSY, rmdir("/a/nested"));
    FAILS(EBUSY, rmdir("/x/b/nested"));
    FAILS(EROFS, rmdir("/ro/nested"));
    FAILS(EISDIR, unlink("/a/nested"));
    FAILS(EBUSY, rename("/a/nested", "/a/moved"));
    FAILS(EBUSY, rename("/a/d", "/a/nested"));
    FAILS(EBUSY, rmdir("/"));
    FAILS(EBUSY, rmdir("/proc"));
    FAILS(ENOTEMPTY, rmdir("/x"));
    WORKS(rename("/a", "/a"));
    WORKS(chdir("/x/b"));
    WORKS(rename("/x", "/y z"));
    HOLDS(is_cwd("/y z/b") && is_same("/y z/b", "/a") && is_listed("/y z/b", "rw"));
    WORKS(rename("/y z", "/x"));
}

static void file_mounts(void) {
    WORKS(write(create("/conf/file"), "new", 3));
    HOLDS(status_of("/conf/frozen").st_size == 3);
    FAILS(EROFS, create("/conf/frozen"));
    FAILS(EBUSY, unlink("/conf/frozen"));
    FAILS(ENOTDIR, rmdir("/conf/file"));
    WORKS(create("/conf/new"));
    FAILS(EBUSY, rename("/conf/new", "/conf/file"));
    FAILS(EXDEV, link("/conf/file", "/conf/link"));
    FAILS(ENOTDIR, access("/conf/file/..", F_OK));
    WORKS(dup2(open("/conf/frozen", O_RDONLY), 90));
    HOLDS(links_to("/proc/self/fd/90", "/conf/frozen"));
}

static void across_mounts(void) {
    FAILS(EXDEV, rename("/a/f", "/x/b/g"));
    FAILS(EXDEV, rename("/a/missing", "/ro/g"));
    FAILS(EXDEV, rename("/a/.", "/x/b/g"));
    FAILS(EXDEV, link("/a/f", "/x/b/g"));
    FAILS(EXDEV, link("/a/d", "/x/b/g"));
    FAILS(EXDEV, link("/ro/f", "/a/g"));
    FAILS(EEXIST, link("/a/f", "/ro/f"));
    FAILS(EROFS, link("/a/f", "/ro/g"));
    WORKS(symlink("..", "/a/up"));
    HOLDS(is_same("/a/up", "/") && is_same("/x/b/up", "/x"));
    WORKS(symlink("/a/target", "/a/to-writable"));
    WORKS(create("/ro/to-writable"));
    WORKS(symlink("../ro/missing", "/a/to-read-only"));
    FAILS(EROFS, create("/a/to-read-only"));
    int watcher = inotify_init1(IN_NONBLOCK);
    WORKS(inotify_add_watch(watcher, "/ro", IN_MODIFY));
    WORKS(truncate("/x/b/f", 1));
    WORKS(read(watcher, text, sizeof text));
}

static void read_only(void) {
    FAILS(EEXIST, mkdir("/ro/d", 0755));
    FAILS(EROFS, mkdir("/ro/missing", 0755));
    FAILS(ENOENT, mkdir("/ro/missing/d", 0755));
    FAILS(EROFS, unlink("/ro/missing"));
    FAILS(EROFS, unlink("/ro/d"));
    FAILS(EINVAL, rmdir("/ro/."));
    FAILS(EROFS, rename("/ro/missing", "/ro/g"));
    FAILS(ENOENT, symlink("f", "/ro/missing/"));
    FAILS(EEXIST, open("/ro/f", O_CREAT | O_EXCL, 0));
    FAILS(EROFS, open("/ro/f", O_TRUNC));
    FAILS(EISDIR, open("/ro/d", O_WRONLY));
    FAILS(EROFS, truncate("/ro/f", 0));
    WORKS(open("/ro/f", O_ACCMODE));
    FAILS(EBADF, write(open("/ro/f", O_ACCMODE), "x", 1));
    FAILS(EISDIR, truncate("/ro/d", 0));
    FAILS(EROFS, access("/ro/f", W_OK));
    FAILS(EROFS, openat(open("/ro", O_PATH), "g", O_CREAT, 0));
    WORKS(dup2(open("/ro/f", O_CREAT, 0), 90));
    FAILS(EROFS, fchmod(90, 0600));
    FAILS(EROFS, fchown(90, 1, 1));
    FAILS(EROFS, futimens(90, NULL));
    WORKS(futimens(90, (struct timespec[]){{0, UTIME_OMIT}, {0, UTIME_OMIT}}));
    FAILS(EROFS, open("/proc/self/fd/90", O_WRONLY));
    WORKS(fsync(90));
    WORKS(mkfifo("/a/fifo", 0644));
    FAILS(EROFS, fchmod(open("/ro/fifo", O_RDWR), 0600));
    WORKS(chdir("/ro/d"));
    FAILS(EROFS, create("/proc/self/cwd/g"));
    HOLDS(links_to("/proc/self/cwd", "/ro/d") && links_to("/proc/self/root", "/"));
    WORKS(seteuid(1000));
    FAILS(EACCES, open("/ro/f", O_WRONLY));
    FAILS(EROFS, open("/ro/f", O_WRONLY | O_TRUNC));
    FAILS(EROFS, create("/ro/d/g"));
    WORKS(seteuid(0));
}

static void descriptions(void) {
    struct statvfs flags;
    HOLDS(!statvfs("/a", &flags) && !(flags.f_flag & ST_RDONLY));
    HOLDS(!fstatvfs(open("/ro/f", O_RDONLY), &flags) && flags.f_flag & ST_RDONLY);
    struct statfs type;
    HOLDS(!statfs("/proc/self", &type) && type.f_type == PROC_SUPER_MAGIC);
    HOLDS(!statfs("/scratch", &type) && type.f_type == TMPFS_MAGIC);
    HOLDS(is_same("/a/f", "/ro/f"));
    HOLDS(status_of("/scratch").st_dev != status_of("/").st_dev);
    HOLDS(status_of("/scratch").st_dev != status_of("/proc").st_dev);
    HOLDS(is_listed("/other", "ro") && is_listed("/a/nested", "rw") && is_listed("/proc", "rw"));
}

static void renames_through_another_mount(void) {
    WORKS(dup2(create("/x/b/d/old"), 90));
    WORKS(rename("/a/d/old", "/a/d/new"));
    WORKS(rename("/a/d", "/a/e"));
    HOLDS(links_to("/proc/self/fd/90", "/x/b/e/new") && is_cwd("/ro/e"));
    WORKS(unlink("/a/e/new"));
    HOLDS(links_to("/proc/self/fd/90", "/x/b/e/new (deleted)"));
    WORKS(rename("/bin/mounts", "/bin/renamed"));
    HOLDS(links_to("/proc/self/exe", "/bin/renamed"));
    WORKS(unlink("/bin/renamed"));
    WORKS(open("/proc/self/exe", O_RDONLY));
}

// The machine's root, which stays open after `chroot`.
static int outside;

static void in_child(void (*run)(void)) {
    int status;
    if (!fork()) {
        run();
        _exit(failures > 0);
    }
    HOLDS(wait(&status) > 0 && status == 0);
}

static int contains(const char *path, const char *part) {
    FILE *file = fopen(path, "r");
    HOLDS(file != NULL);
    while (file && fgets(text, sizeof text, file))
        if (strstr(text, part)) return 1;
    return 0;
}

static void *change_root(void *path) {
    WORKS(chroot(path));
    return NULL;
}

static void root_confines_paths(void) {
    pthread_t thread;
    WORKS(chdir("/a/d"));
    HOLDS(!pthread_create(&thread, NULL, change_root, "..") && !pthread_join(thread, NULL));
    HOLDS(is_cwd("/d") && is_same("../../..", "/") && is_same("/nested/../../f", "/f"));
    WORKS(symlink("/f", "/absolute"));
    WORKS(symlink("../../f", "/relative"));
    HOLDS(is_same("/absolute", "/f") && is_same("/relative", "/f"));
    FAILS(ENOENT, open("/dev/null", O_RDONLY));
    FAILS(ENOENT, open("/dev/ptmx", O_RDWR));
    FAILS(ENOENT, open("/etc/hosts", O_RDONLY));
    FAILS(ENOENT, open("/proc/self", O_RDONLY));
    FAILS(EBUSY, rmdir("/"));

    struct sockaddr_un address = {AF_UNIX, "/socket"};
    WORKS(bind(socket(AF_UNIX, SOCK_DGRAM, 0), (void *)&address, sizeof address));
    WORKS(connect(socket(AF_UNIX, SOCK_DGRAM, 0), (void *)&address, sizeof address));
    WORKS(faccessat(outside, "a/socket", F_OK, 0));
}

static void outside_the_root(void) {
    WORKS(chdir("/x/b"));
    WORKS(chroot("/a"));
    HOLDS(syscall(SYS_getcwd, text, sizeof text) > 0 && !strcmp(text, "(unreachable)/x/b"));
    // Another mount of the same directory is not the root.
    WORKS(access("../../conf", F_OK));
    FAILS(ENOENT, faccessat(outside, "a/../conf", F_OK, 0));
    FAILS(ENOENT, faccessat(outside, "/conf", F_OK, 0));

    WORKS(chdir("../../proc/self"));
    WORKS(dup2(create("/mapped"), 91));
    HOLDS(mmap(NULL, 1, PROT_READ, MAP_PRIVATE, 91, 0) != MAP_FAILED && contains("maps", " /mapped\n"));
    HOLDS(links_to("root", "/") && is_same("root", "/"));
    HOLDS(links_to("fd/91", "/mapped") && links_to("exe", "/bin/mounts"));
    HOLDS(contains("mounts", " /nested ") && !contains("mountinfo", "/scratch"));
    WORKS(access("net/tcp", R_OK));

    WORKS(chroot("."));
    WORKS(faccessat(outside, "proc/self/../fd", F_OK, 0));
    WORKS(fchdir(outside));
    WORKS(chroot("."));
    HOLDS(is_cwd("/") && links_to("/proc/self/fd/91", "/a/mapped"));
}

static void root_is_moved_and_removed(void) {
    WORKS(mkdir("/sub/jail", 0755));
    WORKS(chroot("/sub/jail"));
    WORKS(chdir("/"));
    WORKS(renameat(outside, "a/sub/jail", outside, "a/jail"));
    HOLDS(is_cwd("/") && is_same("..", "/"));
    WORKS(unlinkat(outside, "a/jail", AT_REMOVEDIR));
    FAILS(ENOENT, create("/file"));
    FAILS(ENOENT, syscall(SYS_getcwd, text, sizeof text));
}

static void root_needs_permission(void) {
    WORKS(mkdir("/scratch/private", 0700));
    WORKS(mkdir("/scratch/private/jail", 0755));
    WORKS(seteuid(7));
    FAILS(ENOTDIR, chroot("/bin/mounts"));
    FAILS(EACCES, chroot("/scratch/private"));
    FAILS(EPERM, chroot("/scratch"));
    WORKS(seteuid(0));
    WORKS(chroot("/scratch/private/jail"));
    WORKS(seteuid(7));
    WORKS(open("/..", O_RDONLY));
}

// Gives a shared object the same path in the new root.
static int link_library(struct dl_phdr_info *object, size_t size, void *unused) {
    if (object->dlpi_name[0] != '/') return 0;
    char *path = strcpy(text, object->dlpi_name);
    for (char *slash = path; (slash = strchr(slash + 1, '/')); *slash = '/') {
        *slash = 0;
        mkdir(path, 0755);
    }
    WORKS(linkat(outside, path + 1, AT_FDCWD, path, 0));
    return 0;
}

static void execute_script(void) { WORKS(execl("/script", "script", NULL)); }

static void root_is_inherited(void) {
    WORKS(mkdir("/jail", 0755));
    WORKS(link("/bin/mounts", "/jail/program"));
    WORKS(chroot("/jail"));
    int script = creat("/script", 0755);
    WORKS(dprintf(script, "#!/program\n"));
    WORKS(close(script));
    // The ELF interpreter is still missing.
    FAILS(ENOENT, execl("/program", "program", "/missing", NULL));
    dl_iterate_phdr(link_library, NULL);
    in_child(execute_script);
}

int main(int count, char **args) {
    // As the interpreter of a script, it only looks for the script.
    if (count > 1) return access(args[1], F_OK) != 0;
    setbuf(stdout, NULL);
    outside = open("/", O_RDONLY);
    WORKS(create("/a/f"));
    WORKS(mkdir("/a/d", 0755));
    parents();
    mount_points();
    file_mounts();
    across_mounts();
    read_only();
    descriptions();
    in_child(root_confines_paths);
    in_child(outside_the_root);
    in_child(root_is_moved_and_removed);
    in_child(root_needs_permission);
    in_child(root_is_inherited);
    renames_through_another_mount();
    printf("%d failures\n", failures);
    return failures > 0;
}
