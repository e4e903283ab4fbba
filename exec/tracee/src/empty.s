# The headers and the vDSO of the empty program; see stub.rs. The file has four pages: the headers,
# the vDSO, and two for the stub.

.macro gamekeeper_elf_header type, entry, segments
    .ascii "\177ELF"
    .byte 2, 1, 1               # 64 bits, little-endian, version 1
    .zero 9
    .short \type, 62            # x86-64
    .long 1
    .quad \entry, 64, 0         # The program headers follow. There are no sections.
    .long 0
    .short 64, 56, \segments, 64, 0, 0
.endm

.macro gamekeeper_segment type, flags, start, address, len, alignment
    .long \type, \flags
    .quad \start, \address, \address, \len, \len, \alignment
.endm

.pushsection .rodata.gamekeeper_empty, "a"
.globl gamekeeper_empty
.hidden gamekeeper_empty
.p2align 4
gamekeeper_empty:
    gamekeeper_elf_header 2, {code}, 3                      # ET_EXEC
    gamekeeper_segment 1, 7, 0x2000, {code}, 0x2000, 0x1000 # PT_LOAD, rwx
    gamekeeper_segment 1, 5, 0x1000, {vdso}, 0x1000, 0x1000 # PT_LOAD, r-x
    gamekeeper_segment 0x6474e551, 6, 0, 0, 0, 16           # PT_GNU_STACK, rw-

.org gamekeeper_empty + 0x1000
.Lvdso:
    gamekeeper_elf_header 3, 0, 2                           # ET_DYN
    gamekeeper_segment 1, 5, 0, 0, 0x1000, 0x1000           # PT_LOAD, r-x
    gamekeeper_segment 2, 4, 0x100, 0x100, 160, 8           # PT_DYNAMIC, r--

.org .Lvdso + 0x100
    .quad 4, .Lhash - .Lvdso                    # DT_HASH
    .quad 5, .Lstrings - .Lvdso                 # DT_STRTAB
    .quad 6, .Lsymbols - .Lvdso                 # DT_SYMTAB
    .quad 10, .Lstrings_end - .Lstrings         # DT_STRSZ
    .quad 11, 24                                # DT_SYMENT
    .quad 14, .Lsoname - .Lstrings              # DT_SONAME
    .quad 0x6ffffff0, .Lversions - .Lvdso       # DT_VERSYM
    .quad 0x6ffffffc, .Ldefinitions - .Lvdso    # DT_VERDEF
    .quad 0x6ffffffd, 2                         # DT_VERDEFNUM
    .quad 0, 0

.Lsymbols:
    .zero 24
.irp name, clock_gettime, gettimeofday, time, getcpu
    .long .Lname_\name - .Lstrings
    .short 0x12, 1              # A global function that is defined here.
    .quad .Lcode_\name - .Lvdso, 8
.endr

# One bucket, whose chain has all symbols.
.Lhash:
    .long 1, 5, 1
    .long 0, 2, 3, 4, 0

# Two `Elf64_Verdef`, each with the hash of its name and one `Elf64_Verdaux`.
.Ldefinitions:
    .short 1, 1, 1, 1
    .long 0xdeebfa1, 20, 28, .Lsoname - .Lstrings, 0
    .short 1, 0, 2, 1
    .long 0x3ae75f6, 20, 0, .Lversion - .Lstrings, 0
.Lversions:
    .short 0, 2, 2, 2, 2

.Lstrings:
    .byte 0
.Lsoname:
    .asciz "linux-vdso.so.1"
.Lversion:
    .asciz "LINUX_2.6"
.irp name, clock_gettime, gettimeofday, time, getcpu
.Lname_\name:
    .asciz "__vdso_\name"
.endr
.Lstrings_end:

.Lcode_clock_gettime:
    mov eax, {clock_gettime}; jmp rax; int3
.Lcode_gettimeofday:
    mov eax, {gettimeofday}; jmp rax; int3
.Lcode_time:
    mov eax, {time}; syscall; ret
.Lcode_getcpu:
    mov eax, {getcpu}; syscall; ret

.org gamekeeper_empty + 0x2000
.popsection
