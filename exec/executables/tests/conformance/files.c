// Files, directories and descriptors.

#include "cases.h"
#include <dirent.h>
#include <sys/resource.h>
#include <sys/sendfile.h>
#include <sys/uio.h>
#include <sys/vfs.h>

static struct stat status;
#define STAT(path, field) (lstat(path, &status) ? -1 : (long)status.field)
#define FSTAT(fd, field) (fstat(fd, &status) ? -1 : (long)status.field)

CASE(offsets) {
    int fd = file_with("f", "0123456789"), copy = dup(fd), other = open("f", O_RDONLY);
    DATA(get(fd, 3));
    DATA(get(copy, 3));
    DATA(get(other, 3));
    DATA(pread(fd, buffer, 9, 8));
    SHOW(pwrite(fd, "ab", 2, 1));
    SHOW(lseek(fd, 0, SEEK_CUR));
    SHOW(reap(CHILD(get(fd, 1))));
    SHOW(lseek(fd, 0, SEEK_CUR));
    SHOW(readable_bytes(fd));
    SHOW(lseek(fd, -2, SEEK_END));
    SHOW(lseek(fd, -20, SEEK_CUR));
    SHOW(lseek(fd, 0, 99));
    SHOW(pread(fd, buffer, 1, -1));
    SHOW(pwrite(fd, "x", 1, -1));
    SHOW(pread(fd, buffer, 1, 99));
    struct iovec parts[] = {{buffer, 2}, {buffer + 2, 0}, {buffer + 2, 3}};
    DATA(preadv(fd, parts, 3, 0));
    SHOW(preadv(fd, parts, 3, -1));
    SHOW(pwritev(fd, parts, 3, -1));
    SHOW(writev(fd, parts, 3));
    DATA(pread(fd, buffer, 99, 0));
    SHOW(read(other, (void *)8, 1));
    SHOW(lseek(other, 0, SEEK_CUR));
    SHOW(write(fd, (void *)8, 1));
}

CASE(append) {
    int fd = file_with("f", "abc"), log = open("f", O_WRONLY | O_APPEND);
    SHOW(lseek(log, 0, SEEK_CUR));
    SHOW(put(log, "de"));
    SHOW(lseek(log, 0, SEEK_CUR));
    SHOW(pwrite(log, "f", 1, 0));
    SHOW(lseek(log, 0, SEEK_CUR));
    SHOW(pwrite(log, "f", 1, -1));
    SHOW(fcntl(log, F_SETFL, 0));
    SHOW(pwrite(log, "X", 1, 0));
    DATA(get(fd, 99));
}

CASE(holes) {
    int fd = file_with("f", "abcdef");
    SHOW(ftruncate(fd, 2));
    SHOW(pwrite(fd, "z", 1, 9));
    DATA(get(fd, 99));
    SHOW(pwrite(fd, "end", 3, 1 << 24));
    SHOW(FSTAT(fd, st_size));
    DATA(pread(fd, buffer, 9, (1 << 24) - 2));
    SHOW(lseek(fd, 0, SEEK_DATA));
    SHOW(lseek(fd, 1 << 25, SEEK_HOLE));
    SHOW(truncate("f", 1));
    SHOW(lseek(fd, 4, SEEK_SET));
    SHOW(write(fd, "", 0));
    SHOW(FSTAT(fd, st_size));
    SHOW(posix_fallocate(fd, 4, 8));
    DATA(pread(fd, buffer, 99, 0));
    SHOW(fallocate(fd, 0, -1, 8));
    SHOW(fallocate(fd, 0, 0, -1));
    SHOW(ftruncate(fd, -1));
    SHOW(fsync(fd));
    SHOW(fdatasync(fd));
    SHOW(fsync(open(".", O_RDONLY)));
    TRY(open("f", O_RDONLY | O_TRUNC));
    SHOW(FSTAT(fd, st_size));
}

CASE(open_errors) {
    file_with("f", "x");
    mkdir("d", 0755);
    symlink("f", "l");
    symlink("loop", "loop");
    TRY(open("none", O_RDONLY));
    TRY(open("", O_RDONLY));
    TRY(open("none/f", O_CREAT | O_RDWR, 0644));
    TRY(open("f", O_CREAT | O_EXCL, 0644));
    TRY(open("f/", O_RDONLY));
    TRY(open("f/.", O_RDONLY));
    TRY(open("f", O_DIRECTORY));
    TRY(open("d", O_WRONLY));
    TRY(open("d", O_CREAT, 0644));
    TRY(open("new/", O_CREAT | O_RDWR, 0644));
    TRY(open("l", O_NOFOLLOW));
    TRY(open("loop", O_RDONLY));
    TRY(open("none/../f", O_RDONLY));
    TRY(open("d//./../f", O_RDONLY));
    TRY(open("new", O_PATH | O_CREAT, 0644));
    SHOW(access("new", F_OK));
    SHOW(access("f", 64));
    memset(buffer, 'n', 256);
    TRY(open(buffer, O_CREAT, 0644));
    memset(buffer, '/', 5000);
    TRY(open(buffer, O_RDONLY));
}

CASE(access_modes) {
    int fd = file_with("f", "abc"), in = open("f", O_RDONLY), out = open("f", O_WRONLY),
        path = open("f", O_PATH);
    SHOW(put(in, "x"));
    SHOW(get(out, 1));
    SHOW(ftruncate(in, 0));
    SHOW(fsync(in));
    SHOW(sendfile(fd, out, NULL, 1));
    SHOW(get(path, 1));
    SHOW(fsync(path));
    SHOW(lseek(path, 0, SEEK_SET));
    SHOW(ftruncate(path, 0));
    SHOW(FSTAT(path, st_size));
    SHOW(get(open(".", O_RDONLY), 1));
    SHOW(isatty(fd));
    SHOW(truncate(".", 0));
    SHOW(fcntl(in, F_GETFL));
    SHOW(fcntl(path, F_GETFL));
    SHOW(fcntl(open("f", O_RDWR | O_CREAT | O_APPEND | O_SYNC | O_CLOEXEC, 0), F_GETFL));
}

CASE(descriptors) {
    int fd = file_with("f", "");
    SHOW(dup2(fd, 40));
    SHOW(dup2(40, 40));
    SHOW(dup3(40, 40, 0));
    SHOW(dup2(39, 40));
    SHOW(dup3(fd, 41, 1));
    SHOW(fcntl(fd, F_DUPFD_CLOEXEC, 40));
    SHOW(fcntl(41, F_GETFD));
    SHOW(dup2(fd, 41));
    SHOW(fcntl(41, F_GETFD));
    SHOW(close(40));
    SHOW(close(40));
    SHOW(fcntl(fd, F_DUPFD, 40));
    MUST(setrlimit(RLIMIT_NOFILE, &(struct rlimit){42, 42}));
    SHOW(dup2(fd, 42));
    SHOW(fcntl(fd, F_DUPFD, 42));
    SHOW(fcntl(fd, F_DUPFD, 40));
    while (dup(fd) >= 0) {}
    TRY(open("g", O_CREAT | O_RDWR, 0644));
    SHOW(access("g", F_OK));
}

CASE(renames) {
    int old = file_with("a", "old");
    file_with("b", "new");
    mkdir("d", 0755);
    mkdir("d/sub", 0755);
    mkdir("e", 0755);
    link("b", "same");
    SHOW(rename("b", "a"));
    DATA(get(old, 9));
    SHOW(FSTAT(old, st_nlink));
    DATA(get(open("a", O_RDONLY), 9));
    SHOW(rename("a", "same"));
    SHOW(STAT("a", st_nlink));
    SHOW(rename("a", "a"));
    SHOW(rename("none", "x"));
    SHOW(rename("a", "e"));
    SHOW(rename("e", "a"));
    SHOW(rename("d", "d/sub/x"));
    SHOW(rename("d/sub", "d"));
    SHOW(rename("e", "d") == -1);
    SHOW(rename("a", "x/"));
    SHOW(rename("a/", "x"));
    SHOW(rename(".", "x"));
    SHOW(rename("e", "d/.."));
    SHOW(renameat2(AT_FDCWD, "a", AT_FDCWD, "same", RENAME_NOREPLACE));
    SHOW(renameat2(AT_FDCWD, "none", AT_FDCWD, "same", RENAME_NOREPLACE));
    int sub = open("d/sub", O_RDONLY);
    SHOW(rename("d/sub/", "e/"));
    TRY(openat(sub, "../a", O_RDONLY));
    SHOW(rmdir("d"));
}

CASE(links) {
    int fd = file_with("f", "data");
    mkdir("d", 0755);
    SHOW(link("f", "g"));
    SHOW(link("f", "g"));
    SHOW(link("d", "e"));
    SHOW(link("f", "x/"));
    SHOW(FSTAT(fd, st_nlink));
    long inode = STAT("f", st_ino);
    SHOW(STAT("g", st_ino) == inode);
    SHOW(unlink("f"));
    SHOW(unlink("g"));
    SHOW(FSTAT(fd, st_nlink));
    SHOW(pwrite(fd, "D", 1, 0));
    DATA(get(fd, 9));
    SHOW(unlink("d"));
    SHOW(unlink("."));
    SHOW(unlink("f"));
}

CASE(symlinks) {
    mkdir("d", 0755);
    mkdir("d/sub", 0755);
    file_with("d/f", "inner");
    SHOW(symlink("d/sub", "l"));
    SHOW(symlink("x", "l"));
    SHOW(symlink("", "empty"));
    SHOW(symlink("x", "y/"));
    DATA(readlink("l", buffer, 99));
    DATA(readlink("l", buffer, 2));
    SHOW(readlink("l", buffer, 0));
    SHOW(readlink("d", buffer, 9));
    SHOW(STAT("l", st_size));
    SHOW(STAT("l", st_mode));
    SHOW(STAT("l/", st_mode));
    DATA(get(open("l/../f", O_RDONLY), 9));
    SHOW(rmdir("l"));
    SHOW(rmdir("l/"));
    SHOW(unlink("l/"));
    SHOW(rename("l/", "m"));
    SHOW(access("d/sub", F_OK));
    symlink("target", "dangling");
    SHOW(mkdir("dangling", 0755));
    SHOW(mkdir("dangling/", 0755));
    TRY(open("dangling", O_CREAT | O_EXCL, 0644));
    TRY(open("dangling", O_CREAT, 0644));
    SHOW(STAT("target", st_mode));
    SHOW(link("dangling", "hard"));
    SHOW(STAT("hard", st_mode));
    SHOW(linkat(AT_FDCWD, "dangling", AT_FDCWD, "followed", AT_SYMLINK_FOLLOW));
    SHOW(STAT("target", st_nlink));
}

CASE(directories) {
    SHOW(mkdir("d/", 07777));
    SHOW(STAT("d", st_mode));
    SHOW(mkdir("d", 0755));
    SHOW(mkdir(".", 0755));
    file_with("d/f", "");
    SHOW(mkdir("d/f/", 0755));
    SHOW(mkdir("d/f/x", 0755));
    SHOW(rmdir("d"));
    SHOW(rmdir("d/f"));
    SHOW(rmdir("d/."));
    SHOW(rmdir("d/.."));
    SHOW(chdir("d/f"));
    SHOW(chdir("d"));
    say("%s", strrchr(getcwd(buffer, 4096), '/'));
    SHOW(syscall(SYS_getcwd, buffer, 2));
    SHOW(unlink("f"));
    SHOW(rmdir("../d"));
    SHOW(syscall(SYS_getcwd, buffer, 4096));
    TRY(open("x", O_CREAT, 0644));
}

CASE(listing) {
    mkdir("d", 0755);
    file_with("f", "");
    symlink("f", "l");
    mkfifo("p", 0644);
    struct dirent **names, *entry;
    for (int i = 0, count = SHOW(scandir(".", &names, NULL, alphasort)); i < count; i++)
        say("%s %d", names[i]->d_name, names[i]->d_type);
    for (int i = 0; i < 40; i++) sprintf(buffer, "d/file-%d", i), close(file_with(buffer, ""));
    int fd = open("d", O_RDONLY), removed = 0, left = 0;
    SHOW(syscall(SYS_getdents64, fd, buffer, 8));
    SHOW(syscall(SYS_getdents64, open("f", O_RDONLY), buffer, 99));
    DIR *directory = opendir("d");
    readdir(directory);
    long position = telldir(directory);
    char *second = strdup(readdir(directory)->d_name);
    seekdir(directory, position);
    SHOW(strcmp(readdir(directory)->d_name, second));
    for (long len; (len = MUST(syscall(SYS_getdents64, fd, buffer, 100)));)
        for (char *at = buffer; at < buffer + len; at += entry->d_reclen)
            entry = (struct dirent *)at, removed += !unlinkat(fd, entry->d_name, 0);
    for (rewinddir(directory); readdir(directory);) left++;
    SHOW(removed);
    SHOW(left);
}

CASE(relative_to_descriptors) {
    mkdir("d", 0755);
    int d = open("d", O_PATH), f = file_with("f", "abc");
    SHOW(rename("d", "moved"));
    SHOW(mkdirat(d, "sub", 0700));
    SHOW(symlinkat("sub", d, "l"));
    DATA(readlinkat(d, "l", buffer, 9));
    SHOW(linkat(AT_FDCWD, "f", d, "g", 0));
    SHOW(renameat(d, "g", d, "sub/h"));
    SHOW(faccessat(d, "l/h", R_OK, 0));
    SHOW(fchmodat(d, "l/h", 0600, 0));
    SHOW(STAT("f", st_mode));
    SHOW(fstatat(f, "", &status, AT_EMPTY_PATH));
    SHOW(fstatat(f, "", &status, 0));
    SHOW(fstatat(d, "l", &status, 1));
    TRY(openat(f, "x", O_RDONLY));
    TRY(openat(999, "x", O_RDONLY));
    TRY(openat(999, "/dev/null", O_RDONLY));
    SHOW(unlinkat(d, "sub", 0));
    SHOW(unlinkat(d, "l", 1));
    SHOW(unlinkat(d, "sub/h", 0));
    SHOW(unlinkat(d, "sub", AT_REMOVEDIR));
    SHOW(fchdir(f));
    SHOW(fchdir(d));
    SHOW(STAT("l", st_size));
}

CASE(metadata) {
    SHOW(umask(027));
    int fd = open("f", O_CREAT | O_RDWR, 0666);
    SHOW(FSTAT(fd, st_mode));
    SHOW(fchmod(fd, 0400));
    SHOW(put(fd, "x"));
    SHOW(access("f", X_OK));
    SHOW(FSTAT(fd, st_uid) == geteuid());
    SHOW(fchown(fd, -1, -1));
    SHOW(futimens(fd, (struct timespec[]){{1000, 0}, {2000, 0}}));
    SHOW(FSTAT(fd, st_atime));
    SHOW(status.st_mtime);
    SHOW(futimens(fd, (struct timespec[]){{3000, 0}, {0, UTIME_OMIT}}));
    SHOW(FSTAT(fd, st_atime));
    SHOW(status.st_mtime);
    SHOW(status.st_ctime > 9000);
    SHOW(put(fd, "y"));
    SHOW(FSTAT(fd, st_mtime) > 9000);
}

CASE(devices_and_proc) {
    int null = open("/dev/null", O_RDWR), fd = file_with("f", "abc");
    SHOW(put(null, "abc"));
    SHOW(get(null, 9));
    SHOW(fsync(null));
    SHOW(lseek(null, 5, SEEK_SET));
    SHOW(FSTAT(null, st_rdev));
    DATA(get(open("/dev/zero", O_RDONLY), 4));
    SHOW(get(open("/dev/urandom", O_RDONLY), 16));
    dup2(fd, 40);
    get(fd, 1);
    DATA(get(open("/proc/self/fd/40", O_RDONLY), 9));
    DATA(get(open("/dev/fd/40", O_RDONLY), 9));
    SHOW(linkat(AT_FDCWD, "/proc/self/fd/40", AT_FDCWD, "g", AT_SYMLINK_FOLLOW));
    SHOW(STAT("f", st_nlink));
    SHOW(chmod("/proc/self/fd/40", 0600));
    SHOW(STAT("f", st_mode));
    dup2(open(".", O_RDONLY), 41);
    DATA(get(open("/proc/self/fd/41/f", O_RDONLY), 9));
}

CASE(temporary_files) {
    int fd = MUST(dup2(open(".", O_TMPFILE | O_RDWR, 0640), 40));
    SHOW(put(fd, "abc"));
    SHOW(fsync(fd));
    SHOW(FSTAT(fd, st_nlink));
    SHOW(FSTAT(fd, st_mode));
    SHOW(linkat(AT_FDCWD, "/proc/self/fd/40", AT_FDCWD, ".", AT_SYMLINK_FOLLOW));
    SHOW(linkat(AT_FDCWD, "/proc/self/fd/40", AT_FDCWD, "f", AT_SYMLINK_FOLLOW));
    SHOW(FSTAT(fd, st_nlink));
    DATA(get(open("f", O_RDONLY), 9));
    char path[4096] = "";
    MUST(readlink("/proc/self/fd/40", path, sizeof path - 1));
    SHOW(strstr(path, "/#") && strstr(path, " (deleted)"));

    TRY(open("f", O_TMPFILE | O_RDWR, 0600));
    TRY(open("missing", O_TMPFILE | O_RDWR, 0600));
    TRY(open(".", O_TMPFILE | O_RDONLY, 0600));
    TRY(open(".", O_TMPFILE | O_RDWR | O_CREAT, 0600));

    // A file cannot be linked after it has lost its name, or if it was opened with O_EXCL.
    SHOW(unlink("f"));
    SHOW(linkat(AT_FDCWD, "/proc/self/fd/40", AT_FDCWD, "f", AT_SYMLINK_FOLLOW));
    MUST(dup2(open(".", O_TMPFILE | O_WRONLY | O_EXCL, 0600), 40));
    SHOW(linkat(AT_FDCWD, "/proc/self/fd/40", AT_FDCWD, "f", AT_SYMLINK_FOLLOW));
}

CASE(sendfile) {
    int from = file_with("a", "0123456789"), to = file_with("b", "");
    off_t offset = 6;
    SHOW(sendfile(to, from, &offset, 99));
    SHOW(offset);
    SHOW(sendfile(to, from, NULL, 2));
    SHOW(lseek(from, 0, SEEK_CUR));
    DATA(pread(to, buffer, 99, 0));
}

// Some details depend on the file system, and the simulated one is ext4.
static int is_ext4(void) {
    struct statfs volume;
    MUST(statfs(".", &volume));
    return volume.f_type == 0xef53;
}

CASE(links_of_directories) {
    mkdir("d", 0755), mkdir("d/a", 0755), mkdir("d/b", 0755), close(file_with("d/f", ""));
    SHOW(is_ext4() ? STAT("d", st_nlink) : 4);
    rename("d/a", "a");
    SHOW(is_ext4() ? STAT("d", st_nlink) : 3);
    int fd = open("a", O_RDONLY);
    rmdir("a");
    SHOW(is_ext4() ? FSTAT(fd, st_nlink) : 0);
}

CASE(permissions) {
    drop_privileges();
    mkdir("d", 0755), mkdir("e", 0755), close(file_with("d/f", "x")), mkfifo("fifo", 0200);
    chmod("d", 0500);
    TRY(open("d/new", O_CREAT | O_WRONLY, 0600));
    TRY(open("d/f", O_WRONLY));
    SHOW(mkdir("d/f", 0755));
    SHOW(mkdir("d/new", 0755));
    SHOW(unlink("d/f"));
    SHOW(rename("d/f", "f"));
    SHOW(rename("fifo", "d/fifo"));
    SHOW(rename("d", "e/d"));
    chmod("d", 0600);
    SHOW(STAT("d/f", st_size));
    SHOW(chdir("d"));
    chmod("d", 0300);
    TRY(open("d", O_RDONLY));
    chmod("d", 0700), chmod("d/f", 0411);
    SHOW(truncate("d/f", 0));
    SHOW(execl("d/f", "f", NULL));
    TRY(open("fifo", O_RDONLY | O_NONBLOCK));
}

CASE(direct_io) {
    static _Alignas(4096) char block[8192];
    int fd = is_ext4() ? MUST(open("f", O_RDWR | O_CREAT | O_DIRECT, 0600)) : -1;
    SHOW(fd < 0 ? 8192 : write(fd, block, 8192));
    SHOW(fd < 0 || write(fd, block, 100) == -1 && errno == EINVAL);
    SHOW(fd < 0 || pread(fd, block, 4096, 100) == -1 && errno == EINVAL);
    SHOW(fd < 0 ? 4096 : pread(fd, block, 4096, 4096));
}

static long changed_ns(int fd) {
    return FSTAT(fd, st_ctim.tv_sec) * 1000 * MS + status.st_ctim.tv_nsec;
}

CASE(times_of_indirect_changes) {
    int fd = file_with("f", "text");
    long before_ns = changed_ns(fd);
    usleep(20000);
    link("f", "g");
    SHOW(changed_ns(fd) > before_ns);
    char *memory = (char *)MUST(mmap(NULL, 4, PROT_WRITE, MAP_SHARED, fd, 0));
    futimens(fd, (struct timespec[]){{5}, {5}});
    *memory = 'n';
    SHOW(!is_ext4() || FSTAT(fd, st_mtime) > 5);
}

CASE(older_calls_that_set_times) {
    struct stat status;
    int fd = file_with("f", "");
    SHOW(syscall(SYS_utime, "f", (long[]){1, 2}));
    MUST(fstat(fd, &status));
    say("%ld %ld", status.st_atime, status.st_mtime);
    SHOW(syscall(SYS_futimesat, AT_FDCWD, "f", (struct timeval[]){{3, 0}, {4, 0}}));
    MUST(fstat(fd, &status));
    say("%ld %ld", status.st_atime, status.st_mtime);
}
