// A register in a file, which is rewritten from time to time. The argument names its bug, if any.
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int fd;
static void *flush(void *unused) { return (void *)(long)fsync(fd); }
static void record(char *type, char *f, long value) {
    dprintf(1, "{\"type\":\"%s\",\"f\":\"%s\",\"value\":%ld}\n", type, f, value);
}

int main(int argc, char **argv) {
#define HAS(bug) (strcmp(argv[1], bug) == 0)
    struct { long value, copy; } state = {0, 0};
    if (argc > 2) {
        // The offline tool, which rewrites the file.
        int len = read(open("state", O_RDONLY), &state, sizeof state);
        char *to = HAS("compact-in-place") ? "state" : "new";
        fd = open(to, O_WRONLY | O_CREAT | O_TRUNC, 0600);
        return len < 0 || write(fd, &state, len) != len || fsync(fd) || rename(to, "state");
    }
    record("invoke", "read", 0);
    fd = open("state", O_RDWR | O_CREAT, 0600);
    if (pread(fd, &state, sizeof state, 0) < 0 && !HAS("ignored-read-error")) return 1;
    if (state.value != state.copy && !HAS("no-checksum")) return 1;
    fsync(fd);
    record("ok", "read", state.value);
    for (;; usleep(50000)) {
        record("invoke", "write", state.copy = ++state.value);
        pwrite(fd, &state, sizeof state, 0);
        pthread_t flusher;
        if (HAS("early-ack")) {
            pthread_create(&flusher, NULL, flush, NULL);
            usleep(50);
        } else {
            fsync(fd);
        }
        record("ok", "write", state.value);
        if (HAS("early-ack")) pthread_join(flusher, NULL);
        if (state.value % 70 == 0) {
            close(fd);
            fd = open("new", O_RDWR | O_CREAT | O_TRUNC, 0600);
            pwrite(fd, &state, sizeof state, 0);
            fsync(fd);
            if (HAS("unlink-before-rename")) unlink("state");
            rename("new", "state");
        }
    }
}
