/* Moves the clocks of the processes that preload this library: see clock.py.
 *
 * The file CHANGES holds a count, followed by every change so far. The kernel stamps files with the machine's time, so
 * stat() adds the offset that was in force at that time.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define FIND_REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

struct change { int64_t since_ns, wall_seconds, boot_seconds; };
static const volatile struct { int64_t count; struct change all[]; } *changes;

__attribute__((constructor)) static void map_changes(void) {
    int saved = errno, fd = open(CHANGES, O_RDONLY | O_CLOEXEC);
    if (fd >= 0) {
        void *mapped = mmap(NULL, lseek(fd, 0, SEEK_END), PROT_READ, MAP_SHARED, fd, 0);
        if (mapped != MAP_FAILED) changes = mapped;
        close(fd);
    }
    errno = saved;
}

static struct change find_change(int64_t at_ns) {
    for (int64_t index = changes ? changes->count : 0; index--;)
        if (changes->all[index].since_ns <= at_ns) return changes->all[index];
    return (struct change){0};
}

int clock_gettime(clockid_t clock, struct timespec *t) {
    FIND_REAL(clock_gettime);
    if (real(clock, t)) return -1;
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) t->tv_sec += find_change(INT64_MAX).wall_seconds;
    if (clock == CLOCK_BOOTTIME) t->tv_sec += find_change(INT64_MAX).boot_seconds;
    return 0;
}

int gettimeofday(struct timeval *restrict t, void *restrict zone) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *t = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

/* A time in the machine's future was set by a program, and already includes the offset. */
static void shift(struct timespec *t) {
    FIND_REAL(time);
    if (t->tv_sec <= real(NULL) + 1) t->tv_sec += find_change(t->tv_sec * 1000000000 + t->tv_nsec).wall_seconds;
}

#define SHIFTED(name, ...) { \
    FIND_REAL(name); \
    if (real(__VA_ARGS__)) return -1; \
    shift(&status->st_mtim); \
    shift(&status->st_ctim); \
    return 0; \
}

int stat64(const char *path, struct stat64 *status) SHIFTED(stat64, path, status)
int lstat64(const char *path, struct stat64 *status) SHIFTED(lstat64, path, status)
int fstat64(int fd, struct stat64 *status) SHIFTED(fstat64, fd, status)
int fstatat64(int fd, const char *path, struct stat64 *status, int flags) SHIFTED(fstatat64, fd, path, status, flags)
