// Overwrites the first page of several files, each in another way. After a restart, prints which
// have kept the page. With an argument, instead repeats synced direct I/O and prints its errors.
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/aio_abi.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

// The second offset is in another folio.
enum { PAGE = 4096, ELSEWHERE = 1 << 22 };

static _Alignas(PAGE) char page[PAGE];
static aio_context_t context;

#define SYNC(opcode, fd) (&(struct iocb){.aio_lio_opcode = IOCB_CMD_##opcode, .aio_fildes = fd})
#define TRANSFER(opcode, fd, at, flags)                                                            \
    (&(struct iocb){.aio_lio_opcode = IOCB_CMD_##opcode, .aio_fildes = fd, .aio_buf = (long)page,  \
                    .aio_nbytes = PAGE, .aio_offset = at, .aio_rw_flags = flags})

// Submits one or two requests together, waits for them, and returns the earliest result.
static long perform(struct iocb *first, struct iocb *second) {
    long count = second ? 2 : 1;
    struct io_event events[2];
    assert(syscall(SYS_io_submit, context, count, (struct iocb *[]){first, second}) == count);
    assert(syscall(SYS_io_getevents, context, count, count, events, NULL) == count);
    return events[0].res;
}

static int create(const char *name, int flags) {
    int fd = open(name, O_RDWR | O_CREAT | flags, 0600);
    assert(!ftruncate(fd, ELSEWHERE + PAGE) && !fsync(fd) && !fsync(open(".", O_RDONLY)));
    return fd;
}

static void submit_and_exit(struct iocb *request) {
    aio_context_t own = 0;
    _exit(syscall(SYS_io_setup, 1, &own) || syscall(SYS_io_submit, own, 1, &request) != 1);
}

static void write_files(void) {
    struct iovec part = {page, PAGE};
    pwritev2(create("safe-rwf-dsync", 0), &part, 1, 0, RWF_DSYNC);
    pwritev2(create("safe-rwf-sync", 0), &part, 1, 0, RWF_SYNC);
    perform(TRANSFER(PWRITE, create("safe-buffered", 0), 0, RWF_DSYNC), NULL);
    perform(TRANSFER(PWRITE, create("safe-direct", O_DIRECT), 0, RWF_DSYNC), NULL);
    perform(TRANSFER(PWRITE, create("safe-o-dsync", O_DIRECT | O_DSYNC), 0, 0), NULL);
    perform(TRANSFER(PWRITE, create("unsafe-direct", O_DIRECT), 0, 0), NULL);

    int fd = create("safe-sync-after-completion", O_DIRECT);
    perform(TRANSFER(PWRITE, fd, 0, 0), NULL);
    perform(SYNC(FDSYNC, fd), NULL);
    fd = create("safe-sync-after-exit", O_DIRECT);
    if (!fork()) submit_and_exit(TRANSFER(PWRITE, fd, 0, 0));
    assert(wait(NULL) > 0 && !fsync(fd));
    fd = create("safe-buffered-batch", 0);
    perform(TRANSFER(PWRITE, fd, 0, 0), SYNC(FSYNC, fd));
    fd = create("unsafe-direct-batch", O_DIRECT);
    perform(TRANSFER(PWRITE, fd, 0, 0), SYNC(FSYNC, fd));

    fd = create("unsafe-rwf-elsewhere", 0);
    pwrite(fd, page, PAGE, 0);
    pwritev2(fd, &part, 1, ELSEWHERE, RWF_DSYNC);
    fd = create("unsafe-aio-elsewhere", O_DIRECT);
    perform(TRANSFER(PWRITE, fd, 0, 0), NULL);
    perform(TRANSFER(PWRITE, fd, ELSEWHERE, RWF_DSYNC), NULL);
}

static void report_file(const char *name) {
    char found[PAGE];
    assert(read(open(name, O_RDONLY), found, PAGE) == PAGE);
    dprintf(1, "page %s %s\n", memcmp(found, page, PAGE) ? "lost" : "kept", name);
}

static void repeat(void) {
    for (long fd = create("log", O_DIRECT), at = ELSEWHERE;; at += PAGE, usleep(100000)) {
        dprintf(1, "write %ld\n", perform(TRANSFER(PWRITE, fd, at, RWF_DSYNC), NULL));
        dprintf(1, "read %ld\n", perform(TRANSFER(PREAD, fd, 0, 0), NULL));
    }
}

int main(int argc, char **argv) {
    glob_t files = {0};
    memset(page, 'x', PAGE);
    assert(!syscall(SYS_io_setup, 2, &context));
    if (argc > 1) repeat();
    if (glob("*safe-*", 0, NULL, &files)) write_files();
    for (size_t i = 0; i < files.gl_pathc; i++) report_file(files.gl_pathv[i]);
    pause();
}
