/* LD_PRELOAD shim for ci/e2e/slow_fsync.py that slows down fsync and fdatasync.
 *
 * The size in bytes of the file that FSYNC_DELAY_FILE names is the delay in milliseconds. The test
 * changes the delay atomically by truncating that file.
 */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delay_then_call(long number, int fd) {
    const char *path = getenv("FSYNC_DELAY_FILE");
    struct stat file;
    if (path && stat(path, &file) == 0) {
        struct timespec left = {file.st_size / 1000, file.st_size % 1000 * 1000000};
        while (nanosleep(&left, &left) != 0) {
        }
    }
    return syscall(number, fd);
}

int fsync(int fd) { return delay_then_call(SYS_fsync, fd); }
int fdatasync(int fd) { return delay_then_call(SYS_fdatasync, fd); }
