// A store with a snapshot, a log and segments, which aborts if it recovers a wrong state.
// The argument names its bug.
#include <assert.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int directory;

static int exists(const char *path) { return access(path, F_OK) == 0; }

static char load(const char *path) {
    char value = 0;
    int file = open(path, O_RDONLY);
    read(file, &value, 1);
    close(file);
    return value;
}

static void store(const char *path, char value) {
    int file = open(path, O_WRONLY | O_CREAT, 0600);
    write(file, &value, 1);
    fdatasync(file);
    close(file);
}

static void stop(int signal) {
    store("clean", 1);
    fsync(directory);
    _exit(0);
}

int main(int argc, char **argv) {
    const char *bug = argv[1];
    directory = open(".", O_RDONLY);
    signal(SIGTERM, stop);

    assert(load("snapshot") >= load("applied"));
    if (strcmp(bug, "two-segments") == 0) assert(!(exists("segment0") && exists("segment1")));
    int log = open("log", O_RDWR | O_CREAT | O_APPEND, 0600);
    char records[256] = {0};
    int length = read(log, records, sizeof records - 1);
    if (exists("clean")) assert(strlen(records) == length);
    ftruncate(log, strlen(records));
    fsync(log);
    if (strcmp(bug, "stale-marker") != 0) unlink("clean");
    fsync(directory);

    for (char version = load("snapshot") + 1; version < 40; version++) {
        store("next", version);
        rename("next", "snapshot");
        if (strcmp(bug, "late-directory-sync") != 0) fsync(directory);
        store("applied", version);
        fsync(directory);

        write(log, &version, 1);
        fdatasync(log);

        store(version % 2 ? "segment1" : "segment0", version);
        fsync(directory);
        unlink(version % 2 ? "segment0" : "segment1");
        fsync(directory);
        usleep(100000);
    }
    pause();
}
