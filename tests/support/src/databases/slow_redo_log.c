/* Preloaded into MariaDB: every write to InnoDB's redo log begins late, so that a kill is likely to come before it. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define DELAY_MICROSECONDS 15000

ssize_t pwrite64(int fd, const void *bytes, size_t count, off64_t offset) {
    ssize_t (*real)(int, const void *, size_t, off64_t) = dlsym(RTLD_NEXT, "pwrite64");
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/ib_logfile")) {
        usleep(DELAY_MICROSECONDS);
    }
    return real(fd, bytes, count, offset);
}
