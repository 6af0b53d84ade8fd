/* Gives the C and C++ code of the static binary (RocksDB, SQLite, glibc) jemalloc's heap, so that it is purged and
 * profiled with Rust's. static.sh passes --wrap to the linker for each __wrap_ function here.
 *
 * tikv-jemallocator's own override defines malloc, which collides with glibc's where that is linked first, as on arm64. */

#include <stddef.h>

#define FORWARD(type, name, parameters, arguments) \
    type _rjem_##name parameters;                  \
    type __wrap_##name parameters { return _rjem_##name arguments; }

FORWARD(void *, malloc, (size_t size), (size))
FORWARD(void *, calloc, (size_t count, size_t size), (count, size))
FORWARD(void *, realloc, (void *block, size_t size), (block, size))
FORWARD(void *, aligned_alloc, (size_t alignment, size_t size), (alignment, size))
FORWARD(void *, memalign, (size_t alignment, size_t size), (alignment, size))
FORWARD(int, posix_memalign, (void **block, size_t alignment, size_t size), (block, alignment, size))
FORWARD(void *, valloc, (size_t size), (size))
FORWARD(void *, pvalloc, (size_t size), (size))
FORWARD(size_t, malloc_usable_size, (void *block), (block))

void _rjem_free(void *block);
void __wrap_free(void *block) { _rjem_free(block); }

/* jemalloc takes a backtrace in its first allocation. glibc makes that before the unwinder can work, which then aborts
 * the process, so the backtrace is postponed. */
void __wrap__rjem_je_prof_unwind_init(void) {}

/* With prof_active:true such an allocation may be sampled too. It gets an empty stack. */
static int can_unwind;

void __real__rjem_je_prof_backtrace(void *thread, void *stack);
void __wrap__rjem_je_prof_backtrace(void *thread, void *stack) {
    if (can_unwind) __real__rjem_je_prof_backtrace(thread, stack);
}

void __real__rjem_je_prof_unwind_init(void);
__attribute__((constructor)) static void initialize_unwinder(void) {
    /* First: libgcc may allocate under its lock in the first backtrace. */
    __real__rjem_je_prof_unwind_init();
    can_unwind = 1;
}
