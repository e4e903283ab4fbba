// Prints what would differ between real kernels and processors.
#define _GNU_SOURCE
#include <cpuid.h>
#include <signal.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/mman.h>

// A table among the code, which contains the opcode of `cpuid` at an instruction boundary.
extern const unsigned char table[];
__asm__(".text; .fill 16, 1, 0x06; table: .byte 0x31, 0xc0, 0x0f, 0xa2; .fill 16, 1, 0x06; .fill 600, 1, 0x90");

static _Alignas(64) char stack[1 << 16];

static void print_frame(int signal, siginfo_t *info, void *context) {
    printf("frame=%ld\n", stack + sizeof stack - (char *)context);
}

static char *map(size_t len) {
    return mmap(0, len, PROT_READ, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
}

int main(void) {
    unsigned a, b, c, d;
    __cpuid(1, a, b, c, d);
    printf("model=%x core=%u avx2=%d\n", a, b >> 24, !!__builtin_cpu_supports("avx2"));
    if (c & bit_OSXSAVE) {
        __asm__ volatile("xgetbv" : "=a"(a), "=d"(d) : "c"(0));
        printf("components=%x\n", a);
    }
    long core = -1;
    __asm__ volatile("rdpid %0" : "+r"(core));
    printf("rdpid=%ld table=%x\n", core, table[3]);
    printf("vdso=%lx minsigstksz=%lu\n", getauxval(AT_SYSINFO_EHDR), getauxval(51));

    // Recent kernels would align the second and the third mapping to 2 MiB.
    char *first = map((4 << 20) + 4096);
    char *second = map(4 << 20);
    char *third = mremap(second, 4 << 20, 8 << 20, MREMAP_MAYMOVE);
    printf("distances=%lx,%lx\n", first - second, second - third);

    sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = sizeof stack}, 0);
    sigaction(SIGUSR1, &(struct sigaction){.sa_sigaction = print_frame, .sa_flags = SA_SIGINFO | SA_ONSTACK}, 0);
    return raise(SIGUSR1);
}
