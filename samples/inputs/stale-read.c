// A server that reports a write of 1, then a read of 2, and sleeps. It needs no C library, so that a
// pack of its run has no other file.
//
// cc -Os -static -nostdlib -s -Wl,--build-id=none,-z,noseparate-code -fno-ident -o stale-read stale-read.c

enum { WRITE = 1, PAUSE = 34, NANOSLEEP = 35 };

static void call(long number, long first, const void *second, long third) {
    __asm__ volatile("syscall" : "+a"(number) : "D"(first), "S"(second), "d"(third) : "rcx", "r11", "memory");
}

static void report(const char *line, long length) {
    static const long MILLISECOND[2] = {0, 1000000};
    call(WRITE, 1, line, length);
    call(NANOSLEEP, (long)MILLISECOND, 0, 0);
}

#define REPORT(line) report(line "\n", sizeof line)

void _start(void) {
    REPORT("{\"type\":\"invoke\",\"f\":\"write\",\"value\":1}");
    REPORT("{\"type\":\"ok\",\"f\":\"write\",\"value\":1}");
    REPORT("{\"type\":\"invoke\",\"f\":\"read\",\"value\":null}");
    REPORT("{\"type\":\"ok\",\"f\":\"read\",\"value\":2}");
    for (;;) {
        call(PAUSE, 0, 0, 0);
    }
}
