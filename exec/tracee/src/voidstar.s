# `libvoidstar.so`, through which the Antithesis SDKs and their instrumentation reach the platform.
# It is a whole ELF file, so that its bytes, and with them the runs, depend on no compiler or linker.
# The first page has the symbols and the code, and the second the dynamic section, to which glibc
# writes. The macros for the headers are in empty.s.

.macro gamekeeper_each_export action
    \action fuzz_json_data, report
    \action fuzz_json_data_unfilterable, report
    \action fuzz_get_random, random
    \action fuzz_flush, zero
    \action fuzz_set_source_name, zero
    # Coverage is not recorded. The results tell the caller not to report an edge again.
    \action init_coverage_module, zero
    \action notify_coverage, zero
    \action notify_coverage_v2, lease
    \action coverage_lease_generation_addr, generation
    \action instrumentation_max_abi_version, version
    \action instrumentation_request_abi_version, version
    \action __sanitizer_cov_pcs_init, zero
    \action __sanitizer_cov_trace_pc_guard, zero
    \action __sanitizer_cov_trace_pc_guard_init, zero
    \action __sanitizer_cov_trace_pc_guard_internal, zero
.endm

.macro gamekeeper_export_symbol name, code
.Lvoidstar_symbol_\name:
    .long .Lvoidstar_name_\name - .Lvoidstar_strings
    .short 0x12, 1              # A global function that is defined here.
    .quad .Lvoidstar_\code - .Lvoidstar, 0
.endm

.macro gamekeeper_export_chain name, code
    .long (.Lvoidstar_symbol_\name - .Lvoidstar_symbols) / 24 - 1
.endm

.macro gamekeeper_export_name name, code
.Lvoidstar_name_\name:
    .asciz "\name"
.endm

.pushsection .rodata.gamekeeper_voidstar, "a"
.globl gamekeeper_voidstar
.hidden gamekeeper_voidstar
.p2align 4
gamekeeper_voidstar:
.Lvoidstar:
    gamekeeper_elf_header 3, 0, 4                           # ET_DYN
    gamekeeper_segment 1, 5, 0, 0, 0x1000, 0x1000           # PT_LOAD, r-x
    gamekeeper_segment 1, 6, 0x1000, 0x1000, 0x70, 0x1000   # PT_LOAD, rw-
    gamekeeper_segment 2, 6, 0x1000, 0x1000, 0x70, 8        # PT_DYNAMIC, rw-
    gamekeeper_segment 0x6474e551, 6, 0, 0, 0, 16           # PT_GNU_STACK, rw-

.Lvoidstar_constant_generation:
    .quad 0

.Lvoidstar_symbols:
    .zero 24
    gamekeeper_each_export gamekeeper_export_symbol

# One bucket, whose chain leads from the last symbol to the first.
.Lvoidstar_hash:
    .long 1, (.Lvoidstar_hash - .Lvoidstar_symbols) / 24
    .long (.Lvoidstar_hash - .Lvoidstar_symbols) / 24 - 1
    .long 0
    gamekeeper_each_export gamekeeper_export_chain

.Lvoidstar_strings:
    .byte 0
    .asciz "libvoidstar.so"
    gamekeeper_each_export gamekeeper_export_name
.Lvoidstar_strings_end:

.Lvoidstar_report:
    mov eax, {report}; syscall; ret
.Lvoidstar_random:
    push rax; mov rdi, rsp; mov esi, 8; xor edx, edx; mov eax, {getrandom}; syscall; pop rax; ret
.Lvoidstar_zero:
    xor eax, eax; ret
# The longest lease of generation 0: 20 bits each for the granted and the remaining hits.
.Lvoidstar_lease:
    movabs rax, 0xffffffffff; ret
.Lvoidstar_generation:
    lea rax, [rip + .Lvoidstar_constant_generation]; ret
.Lvoidstar_version:
    mov eax, 2; ret

.org .Lvoidstar + 0x1000
    .quad 4, .Lvoidstar_hash - .Lvoidstar                   # DT_HASH
    .quad 5, .Lvoidstar_strings - .Lvoidstar                # DT_STRTAB
    .quad 6, .Lvoidstar_symbols - .Lvoidstar                # DT_SYMTAB
    .quad 10, .Lvoidstar_strings_end - .Lvoidstar_strings   # DT_STRSZ
    .quad 11, 24                                            # DT_SYMENT
    .quad 14, 1                                             # DT_SONAME
    .quad 0, 0

.org .Lvoidstar + 0x1070
.popsection
