// Preloaded into a process, it shifts its wall clock by the seconds that the symbolic link $CLOCK_SHIFT points to.
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time), error = errno;
    const char *link = clock == CLOCK_REALTIME ? getenv("CLOCK_SHIFT") : NULL;
    char seconds[32] = "";
    if (result == 0 && link && readlink(link, seconds, sizeof seconds - 1) > 0)
        time->tv_sec += atoll(seconds);
    errno = error;
    return result;
}
