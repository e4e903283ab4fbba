// Linux AIO, and the flags of `preadv2` and `pwritev2`.

#include "cases.h"
#include <linux/aio_abi.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/uio.h>

struct ring {
    unsigned id, slots, head, tail, magic, compatible, incompatible, header_bytes;
    struct io_event events[];
};

static aio_context_t context;
static struct io_event done[8];
static struct timespec immediately;

#define REQUEST(opcode, fd, ...)                                                                   \
    (&(struct iocb){.aio_lio_opcode = IOCB_CMD_##opcode, .aio_fildes = fd, __VA_ARGS__})
#define BYTES(address, len, at) .aio_buf = (long)(address), .aio_nbytes = len, .aio_offset = at
#define NOTIFYING(fd) .aio_flags = IOCB_FLAG_RESFD, .aio_resfd = fd

static void set_up(void) { MUST(syscall(SYS_io_setup, 8, &context)); }
static long submit(struct iocb *request) { return syscall(SYS_io_submit, context, 1L, &request); }

static long collect(long least, long most, struct timespec *timeout) {
    return syscall(SYS_io_getevents, context, least, most, done, timeout);
}

// Returns the result in the event, or -1 if the submission fails.
static long perform(struct iocb *request) {
    if (submit(request) < 0) return -1;
    MUST(collect(1, 1, NULL));
    return done[0].res;
}

static void *wait_for_event(void *unused) { return (void *)(long)(collect(1, 1, NULL) < 0 ? errno : 0); }

CASE(contexts) {
    SHOW(syscall(SYS_io_setup, 0, &context));
    SHOW(syscall(SYS_io_setup, 1 << 30, &context));
    SHOW(syscall(SYS_io_setup, 1, NULL));
    set_up();
    SHOW(syscall(SYS_io_setup, 1, &context));
    SHOW(system("cd /proc/sys/fs; test $(cat aio-nr) -ge 8 -a $(cat aio-max-nr) -ge 8"));
    reap(CHILD(SHOW(collect(0, 1, NULL))));
    SHOW(collect(0, 1, NULL));
    SHOW(collect(2, 1, NULL));
    SHOW(collect(-1, 1, NULL));
    SHOW(collect(1, 1, &(struct timespec){0, MS}));
    pthread_t waiter = start_thread(wait_for_event, NULL);
    nap();
    SHOW(syscall(SYS_io_destroy, context));
    SHOW(join(waiter));
    SHOW(syscall(SYS_io_destroy, context));
}

CASE(transfers) {
    int fd = file_with("f", "0123456789");
    struct iovec from[] = {{"ab", 2}, {"cde", 3}};
    struct iovec into[] = {{buffer + 3, 2}, {buffer, 3}};
    struct iocb *first = REQUEST(PWRITE, fd, BYTES("xy", 2, 1), .aio_data = 77, .aio_key = 5);
    set_up();
    SHOW(perform(first));
    say("%lld %d %lld %d", done[0].data, done[0].obj == (long)first, done[0].res2, first->aio_key);
    SHOW(perform(REQUEST(PWRITEV, fd, BYTES(from, 2, 8), .aio_rw_flags = RWF_DSYNC)));
    SHOW(perform(REQUEST(PWRITE, fd, BYTES("!", 1, 0), .aio_rw_flags = RWF_APPEND)));
    SHOW(perform(REQUEST(FSYNC, fd)));
    SHOW(perform(REQUEST(FDSYNC, open(".", O_RDONLY))));
    DATA(perform(REQUEST(PREAD, fd, BYTES(buffer, 99, 0))));
    DATA(perform(REQUEST(PREADV, fd, BYTES(into, 2, 0))));
    SHOW(perform(REQUEST(PREAD, fd, BYTES(buffer, 1, 99))));
    SHOW(lseek(fd, 0, SEEK_CUR));
}

CASE(errors) {
    int fd = file_with("f", "text");
    set_up();
    SHOW(perform(NULL));
    SHOW(perform(REQUEST(NOOP, fd)));
    SHOW(perform(REQUEST(PREAD, 999)));
    SHOW(perform(REQUEST(PREAD, fd, .aio_reserved2 = 1)));
    SHOW(perform(REQUEST(PREAD, fd, .aio_rw_flags = 1 << 30)));
    SHOW(perform(REQUEST(PREAD, fd, NOTIFYING(fd))));
    SHOW(perform(REQUEST(PREAD, fd, BYTES(buffer, 1, -1))));
    SHOW(perform(REQUEST(PREAD, fd, BYTES(NULL, 1, 0))));
    SHOW(perform(REQUEST(PREADV, fd, BYTES(NULL, 1, 0))));
    SHOW(perform(REQUEST(PREAD, open(".", O_RDONLY), BYTES(buffer, 1, 0))));
    SHOW(perform(REQUEST(PWRITE, open("f", O_RDONLY), BYTES("x", 1, 0))));
    SHOW(perform(REQUEST(FSYNC, fd, .aio_offset = 1)));
    SHOW(perform(REQUEST(FSYNC, eventfd(0, 0))));
    struct iocb *batch[] = {REQUEST(PREAD, fd), REQUEST(PREAD, 999), REQUEST(PREAD, fd)};
    SHOW(syscall(SYS_io_submit, context, -1L, batch));
    SHOW(syscall(SYS_io_submit, context, 3L, batch));
    SHOW(syscall(SYS_io_getevents, context, 1L, 1L, NULL, NULL));
    SHOW(collect(2, 8, &immediately));
}

CASE(direct_write_outlives_its_descriptor) {
    int fd = file_with("f", "");
    int counter = MUST(eventfd(0, 0));
    char *page = strcpy(shared_memory(), "direct");
    eventfd_t count;
    MUST(ftruncate(fd, 8192));
    fcntl(fd, F_SETFL, O_DIRECT); // The results are the same on a file system without it.
    set_up();
    SHOW(submit(REQUEST(PWRITE, fd, BYTES(page, 4096, 4096), NOTIFYING(counter))));
    close(fd);
    MUST(eventfd_read(counter, &count));
    SHOW(count);
    SHOW(collect(0, 8, &immediately));
    SHOW(done[0].res);
    DATA(pread(open("f", O_RDONLY), buffer, 6, 4096));
}

CASE(ring) {
    int fd = file_with("f", "text");
    set_up();
    volatile struct ring *ring = (void *)context;
    say("%#x %u %u %u", ring->magic, ring->compatible, ring->incompatible, ring->header_bytes);
    SHOW(submit(REQUEST(FSYNC, fd)));
    while (ring->head == ring->tail) {}
    ring->head = ring->tail;
    // The second round wraps around, and needs the slots that the process has freed itself.
    for (int round = 0; round < 2; round++) {
        int count = 0;
        int in_order = 0;
        while (submit(REQUEST(PREAD, fd, .aio_data = count)) == 1) count++;
        SHOW(errno == EAGAIN && count >= 8 && count < ring->slots);
        for (; ring->head != ring->tail; ring->head = (ring->head + 1) % ring->slots)
            in_order += ring->events[ring->head].data == in_order;
        SHOW(in_order == count);
        SHOW(collect(1, 1, &immediately));
    }
}

CASE(polls) {
    int ends[2];
    MUST(pipe(ends));
    struct iocb *readable = REQUEST(POLL, ends[0], .aio_buf = POLLIN);
    set_up();
    SHOW(perform(REQUEST(POLL, ends[1], .aio_buf = POLLOUT)));
    SHOW(submit(readable));
    SHOW(collect(1, 1, &immediately));
    SHOW(syscall(SYS_io_cancel, context, readable, done));
    SHOW(collect(1, 1, NULL));
    SHOW(done[0].res);
    SHOW(syscall(SYS_io_cancel, context, readable, done));
    SHOW(submit(readable));
    CHILD(nap(), put(ends[1], "x"));
    SHOW(collect(1, 1, NULL));
    SHOW(done[0].res & POLLIN);
    DATA(perform(REQUEST(PREAD, ends[0], BYTES(buffer, 9, 0))));
    SHOW(submit(readable));
    SHOW(syscall(SYS_io_destroy, context));
}

CASE(signals) {
    sigset_t none = set_of(0);
    set_up();
    handle(SIGUSR1, count_signal, SA_RESTART);
    mask(SIG_BLOCK, SIGUSR1);
    raise(SIGUSR1);
    SHOW(syscall(SYS_io_pgetevents, context, 1L, 1L, done, NULL, (long[]){(long)&none, 8}));
    raise(SIGUSR1);
    SHOW(caught[SIGUSR1]);
    start_interrupts(count_signal, SA_RESTART);
    SHOW(collect(1, 1, NULL));
}

CASE(transfer_flags) {
    int fd = file_with("f", "0123");
    int ends[2];
    struct iovec from = {"ab", 2};
    struct iovec into = {buffer, 99};
    SHOW(pwritev2(fd, &from, 1, 1, RWF_DSYNC));
    SHOW(pwritev2(fd, &from, 1, 0, RWF_APPEND | RWF_SYNC));
    SHOW(lseek(fd, 0, SEEK_CUR));
    SHOW(pwritev2(fd, &from, 1, -1, RWF_APPEND));
    SHOW(lseek(fd, 0, SEEK_CUR));
    SHOW(pwritev2(fd, &from, 1, 0, 1 << 30));
    DATA(preadv2(fd, &into, 1, 0, RWF_HIPRI));
    MUST(socketpair(AF_UNIX, SOCK_STREAM, 0, ends));
    SHOW(preadv2(ends[0], &into, 1, -1, RWF_NOWAIT));
}
