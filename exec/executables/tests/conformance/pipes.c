// Pipes and FIFOs.

#include "cases.h"
#include <sys/socket.h>
#include <sys/vfs.h>

static int ends[2];

static long inode_of(int fd) {
    struct stat status;
    MUST(fstat(fd, &status));
    return status.st_ino;
}

CASE(end_of_file) {
    pipe2(ends, O_NONBLOCK);
    SHOW(get(ends[0], 9));
    SHOW(get(ends[0], 0));
    SHOW(write(ends[1], "", 0));
    SHOW(events(ends[0]));
    SHOW(events(ends[1]));
    put(ends[1], "abc");
    put(ends[1], "def");
    SHOW(readable_bytes(ends[0]));
    DATA(get(ends[0], 4));
    SHOW(read(ends[0], (void *)8, 1));
    int copy = dup(ends[1]);
    close(ends[1]);
    SHOW(events(ends[0]));
    close(copy);
    SHOW(events(ends[0]));
    DATA(get(ends[0], 9));
    SHOW(events(ends[0]));
    SHOW(get(ends[0], 9));
}

CASE(not_a_file) {
    pipe(ends);
    SHOW(put(ends[0], "x"));
    SHOW(get(ends[1], 1));
    SHOW(lseek(ends[0], 0, SEEK_CUR));
    SHOW(pread(ends[0], buffer, 1, 0));
    SHOW(pwrite(ends[1], "x", 1, 0));
    SHOW(fsync(ends[1]));
    SHOW(ftruncate(ends[1], 0));
    SHOW(fcntl(ends[1], F_GETFL));
    SHOW(inode_of(ends[0]) == inode_of(ends[1]));
    SHOW(inode_of(ends[0]) == inode_of(dup(ends[0])));
    dup2(ends[0], 40);
    long first = inode_of(40);
    int reopened = open("/proc/self/fd/40", O_RDONLY | O_NONBLOCK);
    SHOW(fcntl(reopened, F_GETFL) & O_NONBLOCK);
    SHOW(fcntl(40, F_GETFL) & O_NONBLOCK);
    pipe(ends);
    dup2(ends[0], 40);
    SHOW(inode_of(40) == first);
}

CASE(backpressure) {
    pipe2(ends, O_NONBLOCK);
    SHOW(fcntl(ends[1], F_SETPIPE_SZ, 5000));
    SHOW(write(ends[1], buffer, 20000));
    SHOW(put(ends[1], "x"));
    SHOW(events(ends[1]));
    SHOW(fcntl(ends[1], F_SETPIPE_SZ, 4096));
    SHOW(get(ends[0], 100));
    SHOW(events(ends[1]));
    SHOW(write(ends[1], buffer, 200));
    SHOW(get(ends[0], 3996));
    SHOW(events(ends[1]));
    SHOW(write(ends[1], buffer, 5000) > 0);
}

CASE(large_and_atomic_writes) {
    static char large[300000];
    pipe(ends);
    pid_t child = CHILD(_exit(write(ends[1], large, sizeof large) != sizeof large));
    for (long left = sizeof large; left > 0;) left -= MUST(get(ends[0], 50000));
    SHOW(reap(child));
    for (int id = 0; id < 3; id++)
        CHILD(memset(buffer, id, 4096); for (int i = 0; i < 12; i++) write(ends[1], buffer, 4096));
    close(ends[1]);
    FILE *stream = fdopen(ends[0], "r");
    int whole = 0;
    while (fread(buffer, 4096, 1, stream)) whole += !memcmp(buffer, buffer + 1, 4095);
    SHOW(whole);
}

CASE(sigpipe) {
    pipe(ends);
    close(ends[0]);
    SHOW(events(ends[1]));
    SHOW(reap(CHILD(put(ends[1], "x"))));
    handle(SIGPIPE, count_signal, 0);
    SHOW(put(ends[1], "x"));
    SHOW(write(ends[1], "", 0));
    SHOW(caught[SIGPIPE]);
    pipe(ends);
    fcntl(ends[1], F_SETPIPE_SZ, 4096);
    CHILD(await(ends[0], POLLIN));
    close(ends[0]);
    SHOW(write(ends[1], buffer, 20000));
    SHOW(caught[SIGPIPE]);
}

CASE(nonblocking_fifo) {
    mkfifo("p", 0644);
    TRY(open("p", O_WRONLY | O_NONBLOCK));
    int reader = open("p", O_RDONLY | O_NONBLOCK);
    SHOW(get(reader, 1));
    SHOW(events(reader));
    int writer = open("p", O_WRONLY);
    SHOW(get(reader, 1));
    put(writer, "ab");
    close(writer);
    SHOW(events(reader));
    DATA(get(reader, 1));
    SHOW(events(open("p", O_RDONLY | O_NONBLOCK)));
    writer = open("p", O_WRONLY);
    SHOW(events(reader));
    struct stat status;
    stat("p", &status);
    SHOW(inode_of(writer) == status.st_ino);
}

CASE(blocking_fifo) {
    mkfifo("p", 0644);
    pid_t child = CHILD(put(open("p", O_WRONLY), "hello"));
    int fd = open("p", O_RDONLY);
    DATA(get(fd, 2));
    reap(child);
    close(fd);
    fd = open("p", O_RDWR);
    SHOW(readable_bytes(fd));
    put(fd, "self");
    DATA(get(fd, 9));
    close(fd);
    child = CHILD(close(open("p", O_RDONLY)));
    TRY(fd = open("p", O_WRONLY));
    reap(child);
    close(fd);
    child = CHILD(nap(); close(open("p", O_RDONLY)));
    TRY(fd = open("p", O_WRONLY));
    reap(child);
    close(fd);
    start_interrupts(count_signal, 0);
    TRY(open("p", O_RDONLY));
}

CASE(inode_without_a_path) {
    int fds[3] = {MUST(socket(AF_UNIX, SOCK_STREAM, 0))};
    MUST(pipe(fds + 1));
    SHOW(fchmod(fds[0], 0660));
    SHOW(fchmod(fds[1], 0644));
    for (int i = 0; i < 3; i++) {
        struct stat status = {0};
        struct statfs volume = {0};
        SHOW(fstat(fds[i], &status));
        SHOW(fstatfs(fds[i], &volume));
        say("%o %#lx %ld", status.st_mode, volume.f_type, volume.f_bsize);
    }
}
