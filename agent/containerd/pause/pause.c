/* The process of a pod sandbox: it holds the pod's namespaces, reaps orphans where the
 * pod shares its PID namespace, and exits on SIGTERM or SIGINT.
 *
 * With FREESTANDING it needs no C library, and is about a kilobyte. */
#define _GNU_SOURCE
#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static long call(long number, long a, long b, long c, long d) {
#if !defined(FREESTANDING)
    return syscall(number, a, b, c, d);
#elif defined(__x86_64__)
    register long r10 __asm__("r10") = d;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10) : "rcx", "r11", "memory");
    return number;
#elif defined(__aarch64__)
    register long x8 __asm__("x8") = number, x0 __asm__("x0") = a, x1 __asm__("x1") = b;
    register long x2 __asm__("x2") = c, x3 __asm__("x3") = d;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
#else
#error "no system call sequence for this processor"
#endif
}

/* The kernel's signal set. Blocked signals are queued even for PID 1, so no handler is needed. */
static const unsigned long signals[_NSIG / 8 / sizeof(long)] = {
    1UL << (SIGINT - 1) | 1UL << (SIGTERM - 1) | 1UL << (SIGCHLD - 1),
};

#if !defined(FREESTANDING)
int main(void) {
#else
#if defined(__x86_64__)
__attribute__((force_align_arg_pointer))
#endif
void _start(void) {
#endif
    call(SYS_rt_sigprocmask, SIG_BLOCK, (long)signals, 0, sizeof signals);
    for (;;) {
        while (call(SYS_wait4, -1, 0, WNOHANG, 0) > 0) {
        }
        long received = call(SYS_rt_sigtimedwait, (long)signals, 0, 0, sizeof signals);
        if (received == SIGINT || received == SIGTERM) {
            call(SYS_exit_group, 0, 0, 0, 0);
        }
    }
}
