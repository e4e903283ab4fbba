// A counter with a log and a snapshot. The argument names its bug, if any.
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define HAS(name) (strcmp(bug, name) == 0)
// A record repeats its value over more than a page, so that it can tear.
enum { COPIES = 700, RECORD_BYTES = COPIES * sizeof(long) };
static const char *bug;

static void require(int is_ok) {
    if (!is_ok) exit(1);
}

// Returns 0 at the end of the file, and for a torn record.
static long read_record(int fd) {
    long record[COPIES];
    long len = read(fd, record, RECORD_BYTES);
    require(len >= 0 || HAS("ignored-read-error"));
    int is_whole = len == RECORD_BYTES && !memcmp(record, record + 1, len - sizeof(long));
    return is_whole ? record[0] : 0;
}

static void write_record(int fd, long value) {
    long record[COPIES];
    for (int i = 0; i < COPIES; i++) record[i] = value;
    require(write(fd, record, RECORD_BYTES) == RECORD_BYTES || HAS("ignored-write-error"));
}

static void checkpoint(int log, long value) {
    const char *name = HAS("snapshot-in-place") ? "snapshot" : "new";
    int fd = open(name, O_WRONLY | O_CREAT, 0600);
    require(fd >= 0);
    write_record(fd, value);
    if (!HAS("unsynced-snapshot")) require(!fsync(fd));
    if (HAS("unlink-before-rename")) unlink("snapshot");
    require(!rename(name, "snapshot") && !close(fd) && !ftruncate(log, 0) && !fsync(log));
}

static long recover(int log) {
    int snapshot = open("snapshot", O_RDONLY);
    long value = snapshot < 0 ? 0 : read_record(snapshot);
    long end = 0;
    for (long next; (next = read_record(log)); end += RECORD_BYTES) value += next == value + 1;
    if (!HAS("kept-torn-tail")) require(!ftruncate(log, HAS("recovery-empties-log") ? 0 : end));
    if (HAS("recovery-empties-log") && value) checkpoint(log, value);
    require(!fsync(log));
    return value;
}

int main(int argc, char **argv) {
    bug = argv[1];
    int log = open("log", O_RDWR | O_CREAT | O_APPEND, 0600);
    require(log >= 0);
    for (long value = recover(log) + 1;; value++) {
        dprintf(1, "{\"type\":\"invoke\",\"f\":\"increment\"}\n");
        write_record(log, value);
        if (!HAS("unsynced-log")) require(!fsync(log));
        dprintf(1, "{\"type\":\"ok\",\"f\":\"increment\",\"value\":%ld}\n", value);
        if (value % 8 == 0) checkpoint(log, value);
        usleep(30000);
    }
}
