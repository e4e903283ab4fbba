// Shared and private memory mappings.

#include "cases.h"

#define RW (PROT_READ | PROT_WRITE)

static char *map(int fd, size_t len, int protection, int flags, off_t offset) {
    return (char *)MUST(mmap(NULL, len, protection, flags, fd, offset));
}

CASE(shared_coherence) {
    int fd = file_with("f", "hello");
    char *reader = map(open("f", O_RDONLY), 4096, PROT_READ, MAP_SHARED, 0);
    pwrite(fd, "j", 1, 0);
    say("%s", reader);
    char *writer = map(fd, 4096, RW, MAP_SHARED, 0);
    writer[1] = 'E';
    say("%s", reader);
    DATA(pread(fd, buffer, 99, 0));
    pwrite(fd, "L", 1, 2);
    SHOW(msync(writer, 4096, MS_SYNC));
    DATA(pread(fd, buffer, 99, 0));
    SHOW(reap(CHILD(writer[3] = '!')));
    say("%s", reader);
    SHOW(pwrite(fd, writer, 5, 5));
    SHOW(pread(fd, writer, 2, 8));
    say("%s", reader);
    writer[9] = '$';
    munmap(writer, 4096);
    munmap(reader, 4096);
    close(fd);
    DATA(get(open("f", O_RDONLY), 99));
}

CASE(private_copy) {
    int fd = file_with("f", "hello");
    char *copy = map(open("f", O_RDONLY), 4096, RW, MAP_PRIVATE, 0);
    copy[0] = 'X';
    pwrite(fd, "Y", 1, 1);
    SHOW(msync(copy, 4096, MS_SYNC));
    say("%s", copy);
    DATA(get(fd, 9));
    SHOW(reap(CHILD(copy[0] = 'Z')));
    say("%s", copy);
    SHOW(madvise(copy, 4096, MADV_DONTNEED));
    say("%s", copy);
}

CASE(growth_and_truncation) {
    int fd = file_with("f", "abc");
    volatile char *memory = map(fd, 3 * 4096, RW, MAP_SHARED, 0);
    SHOW(memory[100]);
    SHOW(reap(CHILD(memory[4096] = 1)));
    ftruncate(fd, 8192);
    memory[4096] = 'x';
    DATA(pread(fd, buffer, 2, 4096));
    SHOW(map(fd, 4096, PROT_READ, MAP_SHARED, 4096)[0]);
    SHOW(fsync(fd));
    memory[2] = 'C';
    ftruncate(fd, 1);
    SHOW(memory[2]);
    SHOW(reap(CHILD(memory[4096] = 1)));
    ftruncate(fd, 8192);
    SHOW(memory[4096]);
    DATA(pread(fd, buffer, 4, 0));
}

CASE(remapping) {
    int fd = file_with("f", "abc");
    ftruncate(fd, 1 << 20);
    unlink("f");
    char *memory =
        (char *)MUST(mremap(map(fd, 4096, RW, MAP_SHARED, 0), 4096, 1 << 20, MREMAP_MAYMOVE));
    memory[500000] = 'x';
    DATA(pread(fd, buffer, 1, 500000));
    SHOW(munmap(memory + 4096, 4096));
    SHOW(msync(memory, 3 * 4096, MS_SYNC));
    SHOW(msync(memory + 8192, 4096, MS_SYNC));
    SHOW(mmap(memory + 4096, 4096, RW, MAP_SHARED | MAP_FIXED, fd, 0) == memory + 4096);
    say("%s", memory + 4096);
}

CASE(errors) {
    int fd = file_with("f", "abc"), in = open("f", O_RDONLY), ends[2];
    pipe(ends);
    TRY(mmap(NULL, 4096, RW, MAP_SHARED, in, 0));
    TRY(mmap(NULL, 4096, PROT_READ, MAP_PRIVATE, open("f", O_WRONLY), 0));
    TRY(mmap(NULL, 0, RW, MAP_SHARED, fd, 0));
    TRY(syscall(SYS_mmap, NULL, 4096, RW, MAP_SHARED, fd, 1L));
    TRY(mmap(NULL, 4096, RW, MAP_SHARED, 999, 0));
    TRY(mmap(NULL, 4096, PROT_READ, MAP_SHARED, ends[0], 0));
    TRY(mmap(NULL, 4096, PROT_READ, MAP_SHARED, open(".", O_RDONLY), 0));
    char *memory = map(in, 4096, PROT_READ, MAP_SHARED, 0);
    SHOW(mprotect(memory, 4096, RW));
    SHOW(reap(CHILD(*memory = 1)));
    SHOW(msync(memory + 1, 1, MS_SYNC));
    SHOW(msync(memory, 1, MS_SYNC | MS_ASYNC));
    SHOW(msync(memory, 1, 64));
    memory = map(fd, 4096, PROT_READ, MAP_SHARED, 0);
    SHOW(mprotect(memory, 4096, RW));
    *memory = 'A';
    DATA(get(in, 9));
}

CASE(memory_without_a_file) {
    char *anonymous = shared_memory();
    int fd = MUST(memfd_create("name", 0));
    ftruncate(fd, 4096);
    char *zero = map(open("/dev/zero", O_RDWR), 4096, RW, MAP_SHARED, 0);
    char *private_zero = map(open("/dev/zero", O_RDONLY), 4096, RW, MAP_PRIVATE, 0);
    SHOW(reap(CHILD(*anonymous = 1; *zero = 2; *private_zero = 3;
                    *map(fd, 4096, RW, MAP_SHARED, 0) = 'm')));
    SHOW(*anonymous);
    SHOW(*zero);
    SHOW(*private_zero);
    DATA(get(fd, 2));
}

CASE(ranges_at_the_end_of_the_address_space) {
    unsigned char resident;
    SHOW(mincore((void *)-1, -1, &resident));
    SHOW(mincore((void *)-4096, -1, &resident));
    char *pages = (char *)MUST(mmap(0, 8192, PROT_READ, MAP_SHARED | MAP_ANONYMOUS, -1, -4096));
    SHOW(munmap(pages, 4096));
    SHOW(msync(pages + 4096, 4096, MS_SYNC));
}
