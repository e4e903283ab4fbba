// inotify.

#include "cases.h"
#include <sys/epoll.h>
#include <sys/inotify.h>

static int instance;

static int watch(const char *path, uint32_t mask) {
    if (!instance) instance = MUST(inotify_init1(IN_NONBLOCK));
    return inotify_add_watch(instance, path, mask);
}

static void drain(void) {
    uint32_t cookie = 0;
    for (long at = 0, len = get(instance, sizeof buffer); at < len;) {
        struct inotify_event *it = (void *)(buffer + at);
        const char *pairing = !it->cookie ? "no" : it->cookie == cookie ? "same" : "new";
        say("  watch %d, mask %#x, %s cookie, %u bytes \"%.*s\"", it->wd, it->mask, pairing,
            it->len, it->len, it->name);
        cookie = it->cookie;
        at += sizeof *it + it->len;
    }
}

// Prints the events that a call causes.
#define STEP(...) (TRY(__VA_ARGS__), drain())

CASE(contents) {
    int fd;
    SHOW(watch(".", IN_ALL_EVENTS));
    STEP(fd = file_with("a", "text"));
    STEP(put(fd, "merged") + put(fd, "events"));
    SHOW(watch("a", IN_ALL_EVENTS));
    STEP(pread(fd, buffer, 1, 0));
    STEP(get(fd, 1) + put(fd, ""));
    STEP(ftruncate(fd, 1));
    STEP(truncate("a", 2));
    STEP(fallocate(fd, 0, 0, 9));
    STEP(fchmod(fd, 0600));
    STEP(chmod("a", 0644));
    STEP(chown("a", geteuid(), -1));
    STEP(futimens(fd, NULL));
    STEP(futimens(fd, (struct timespec[]){{0, UTIME_OMIT}, {1, 0}}));
    STEP(close(dup(fd)));
    STEP(close(fd));
    STEP(reap(CHILD(open("a", O_RDONLY))));
    SHOW(watch(".", IN_CLOSE));
    SHOW(watch("a", IN_MODIFY));
    STEP(close(creat("a", 0644)));
}

CASE(names) {
    close(file_with("a", ""));
    close(file_with("b", ""));
    watch(".", IN_ALL_EVENTS);
    watch("a", IN_ALL_EVENTS);
    watch("b", IN_ALL_EVENTS);
    STEP(link("a", "sixteen-bytes-xx"));
    STEP(rename("a", "sixteen-bytes-xx"));
    STEP(unlink("sixteen-bytes-xx"));
    STEP(symlink("a", "soft"));
    STEP(chmod("soft", 0600));
    STEP(rename("a", "b"));
    STEP(mkdir("d", 0755));
    STEP(mkdir("d", 0755));
    watch("d", IN_ALL_EVENTS);
    STEP(close(open("d/.", O_RDONLY)));
    STEP(rename("b", "d/c"));
    STEP(rename("d", "e"));
    // The order of a removal's events on two watches depends on the kernel version.
    watch(".", IN_CREATE);
    watch("e", IN_DELETE_SELF);
    STEP(unlink("e/c"));
    STEP(rmdir("e"));
}

CASE(open_file) {
    int fd = file_with("a", "");
    MUST(rename("a", "b"));
    watch(".", IN_ALL_EVENTS);
    watch("b", IN_ALL_EVENTS);
    STEP(put(fd, "x"));
    STEP(unlink("b"));
    STEP(put(fd, "x"));
    watch(".", IN_EXCL_UNLINK | IN_MASK_ADD);
    STEP(put(fd, "x"));
    STEP(close(fd));
}

CASE(watches) {
    drop_privileges();
    close(file_with("a", ""));
    MUST(symlink("a", "soft"));
    SHOW(inotify_init1(1));
    SHOW(inotify_add_watch(1, "a", IN_OPEN));
    SHOW(watch("a", 0));
    SHOW(watch("missing", IN_OPEN));
    SHOW(watch("a", IN_OPEN | IN_ONLYDIR));
    SHOW(watch("a", IN_ATTRIB | IN_ONESHOT));
    SHOW(watch("a", IN_OPEN | IN_MASK_CREATE));
    SHOW(watch("soft", IN_OPEN | IN_MASK_ADD));
    SHOW(watch("soft", IN_OPEN | IN_DONT_FOLLOW));
    STEP(chmod("a", 0));
    SHOW(watch("a", IN_OPEN));
    STEP(inotify_rm_watch(instance, 1));
    STEP(inotify_rm_watch(instance, 2));
}

CASE(reading) {
    watch(".", IN_CREATE);
    int epoll = epoll_create1(0);
    struct epoll_event event = {EPOLLIN | EPOLLET};
    MUST(epoll_ctl(epoll, EPOLL_CTL_ADD, instance, &event));
    SHOW(events(instance));
    SHOW(get(instance, 99));
    SHOW(put(instance, "x"));
    CHILD(nap(), mkdir("a", 0755));
    SHOW(epoll_wait(epoll, &event, 1, -1));
    SHOW(epoll_wait(epoll, &event, 1, 0));
    MUST(mkdir("b", 0755));
    SHOW(epoll_wait(epoll, &event, 1, 0));
    SHOW(readable_bytes(instance));
    SHOW(get(instance, 31));
    SHOW(get(instance, 63));
    drain();
    set_nonblocking(instance, 0);
    CHILD(nap(), mkdir("c", 0755));
    drain();
}
