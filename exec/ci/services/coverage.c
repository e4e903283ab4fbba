// Calls libvoidstar.so as an instrumented program does.

#include <assert.h>
#include <dlfcn.h>
#include <stdint.h>

static uint64_t call(const char *name, void *first, void *second) {
    void *library = dlopen("/usr/lib/libvoidstar.so", RTLD_NOW);
    uint64_t (*function)(void *, void *) = dlsym(library, name);
    assert(function);
    return function(first, second);
}

int main(void) {
    uint32_t guard = 0;
    call("__sanitizer_cov_trace_pc_guard_init", &guard, &guard + 1);
    call("__sanitizer_cov_trace_pc_guard", &guard, 0);
    call("__sanitizer_cov_trace_pc_guard_internal", &guard, 0);
    call("init_coverage_module", 0, "symbols");
    assert(!call("notify_coverage", 0, 0));
    uint64_t *generation = (uint64_t *)call("coverage_lease_generation_addr", 0, 0);
    assert(call("notify_coverage_v2", 0, 0) >> 40 == *generation);
    assert(call("fuzz_get_random", 0, 0) != call("fuzz_get_random", 0, 0));
}
