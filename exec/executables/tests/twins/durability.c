// A register on disk, stored in one of several ways. Usage: durability [BUG | correct] METHOD.
// Without the bug, every method makes a value durable before it acknowledges the value.
#define _GNU_SOURCE
#include <assert.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

// The value is far enough from the header to be in another folio.
enum { PAGE = 4096, VALUE_AT = 1 << 22, WORDS = 4 * PAGE / sizeof(long) };

static int is_correct;
static int file;

static void record(const char *type, const char *f, long value) {
    dprintf(1, "{\"type\":\"%s\",\"f\":\"%s\",\"value\":%ld}\n", type, f, value);
}

static long load(int fd, long offset) {
    long value = 0;
    pread(fd, &value, sizeof value, offset);
    return value;
}

static void store(int fd, long offset, long value) { pwrite(fd, &value, sizeof value, offset); }

static void replace_current(const void *data, size_t len) {
    int next = creat("next", 0600);
    write(next, data, len);
    fsync(next);
    close(next);
    rename("next", "current");
}

static void sync_directory(void) {
    int directory = open(".", O_RDONLY);
    fsync(directory);
    close(directory);
}

static long recover_in_place(void) {
    ftruncate(file, VALUE_AT + PAGE);
    return load(file, VALUE_AT);
}

static void commit_msync(long value) {
    char *map = mmap(NULL, VALUE_AT + PAGE, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    *(long *)map = value;
    *(long *)(map + VALUE_AT) = value;
    msync(is_correct ? map + VALUE_AT : map, PAGE, MS_SYNC);
    munmap(map, VALUE_AT + PAGE);
}

static void commit_dsync(long value) {
    int synced = open("file", O_WRONLY | O_DSYNC);
    store(is_correct ? synced : file, VALUE_AT, value);
    store(synced, 0, value);
    close(synced);
}

// The bug acknowledges a synced write when it is submitted, and awaits it only before the next.
static void commit_aio(long value) {
    static _Alignas(PAGE) long page[PAGE / sizeof(long)];
    static aio_context_t context;
    struct io_event event;
    if (!context) syscall(SYS_io_setup, 1, &context);
    else if (!is_correct) syscall(SYS_io_getevents, context, 1L, 1L, &event, NULL);
    page[0] = value;
    struct iocb request = {.aio_lio_opcode = IOCB_CMD_PWRITE, .aio_rw_flags = RWF_DSYNC,
                           .aio_fildes = open("file", O_WRONLY | O_DIRECT),
                           .aio_buf = (long)page, .aio_nbytes = PAGE, .aio_offset = VALUE_AT};
    assert(syscall(SYS_io_submit, context, 1L, &(struct iocb *){&request}) == 1);
    if (is_correct) syscall(SYS_io_getevents, context, 1L, 1L, &event, NULL);
    close(request.aio_fildes);
}

static long recover_renamed(void) { return load(open("current", O_RDONLY), 0); }

static void commit_rename(long value) {
    replace_current(&value, sizeof value);
    if (is_correct) sync_directory();
    store(file, 0, value);
    fdatasync(file);
}

// The bug trusts the length of the log.
static long recover_log(void) {
    long end = lseek(file, 0, SEEK_END);
    while (is_correct && end > 0 && load(file, end - sizeof(long)) == 0) end -= sizeof(long);
    return load(file, end - sizeof(long));
}

static void commit_append(long value) {
    write(file, &value, sizeof value);
    fdatasync(file);
}

static long recover_pages(void) {
    int fd = is_correct ? open("current", O_RDONLY) : file;
    assert(load(fd, 0) == load(fd, (WORDS - 1) * sizeof(long)));
    return load(fd, 0);
}

// The bug assumes that one write is atomic unless the power fails.
static void commit_pages(long value) {
    static long pages[WORDS];
    for (int word = 0; word < WORDS; word++) pages[word] = value;
    if (is_correct) {
        replace_current(pages, sizeof pages);
        sync_directory();
    } else {
        pwrite(file, pages, sizeof pages, 0);
        fdatasync(file);
    }
}

static const struct method {
    const char *name;
    long (*recover)(void);
    void (*commit)(long);
} METHODS[] = {
    {"msync", recover_in_place, commit_msync},  {"dsync", recover_in_place, commit_dsync},
    {"rename", recover_renamed, commit_rename}, {"append", recover_log, commit_append},
    {"pages", recover_pages, commit_pages},     {"aio", recover_in_place, commit_aio},
};

int main(int argc, char **argv) {
    const struct method *method = METHODS;
    while (strcmp(method->name, argv[2]) != 0) method++;
    is_correct = strcmp(argv[1], "correct") == 0;
    file = open("file", O_RDWR | O_CREAT, 0600);
    record("invoke", "read", 0);
    long value = method->recover();
    sync();
    record("ok", "read", value);
    for (;; usleep(100000)) {
        record("invoke", "write", ++value);
        method->commit(value);
        record("ok", "write", value);
    }
}
