/* Makes calls on files fail, as the target of the symbolic link $DISK_FAULT says: "CALL ERRNO ONCE TEXT".
 * CALL is sync, write or rename; TEXT is looked for in "PATH THREAD". See failing_disk.rs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

/* Whether this call fails; sets errno if so. The file is `path`, or else `fd`. */
static int fails(const char *call, int fd, const char *path) {
    const char *link = getenv("DISK_FAULT");
    char rule[256] = {0}, wanted[16], text[200], name[64], file[4096] = {0}, thread[17] = {0}, subject[4200];
    int number, once, before = errno;
    int found = link && readlink(link, rule, sizeof rule - 1) > 0 &&
                sscanf(rule, "%15s %d %d %199[^\n]", wanted, &number, &once, text) == 4 && !strcmp(wanted, call);
    if (found && !path) {
        snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
        found = readlink(name, file, sizeof file - 1) > 0;
    }
    if (found) {
        prctl(PR_GET_NAME, thread);
        snprintf(subject, sizeof subject, "%s %s", path ? path : file, thread);
        found = strstr(subject, text) && (!once || !unlink(link));
    }
    errno = found ? number : before;
    return found;
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int fsync(int fd) { return fails("sync", fd, NULL) ? -1 : REAL(fsync)(fd); }
int fdatasync(int fd) { return fails("sync", fd, NULL) ? -1 : REAL(fdatasync)(fd); }
int rename(const char *from, const char *to) { return fails("rename", -1, to) ? -1 : REAL(rename)(from, to); }

ssize_t write(int fd, const void *bytes, size_t count) {
    return fails("write", fd, NULL) ? -1 : REAL(write)(fd, bytes, count);
}
