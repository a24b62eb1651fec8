// Preloaded into each agent, so that a test can move its wall clock and make its disk slow, hung or failing.
//
// The settings are in the file $STORM_SHIM, which shim.py changes. Unlike a tracer, this costs no CPU time, and a
// fault also holds for a process that starts in the middle of it.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

// The same fields as in shim.py.
static volatile struct {
    int64_t device, clock_offset, sync_delay_ms, is_hung, syncs_fail, writes_fail, reads_fail, syncs;
} *shim;

__attribute__((constructor)) static void map_settings(void) {
    int file = open(getenv("STORM_SHIM"), O_RDWR);
    shim = mmap(NULL, sizeof *shim, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shim == MAP_FAILED) abort();
    close(file);
}

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

// Waits while the disk hangs. Returns whether the call must fail.
static int is_refused(int file, volatile int64_t *fails) {
    struct stat status;
    if (!shim->is_hung && !*fails) return 0;
    if (fstat(file, &status) != 0 || (int64_t)status.st_dev != shim->device) return 0;
    while (shim->is_hung) usleep(20000);
    if (!*fails) return 0;
    errno = EIO;
    return 1;
}

// A command is killed between two of its steps.
static void die_at_last_sync(void) {
    static int count;
    const char *last = getenv("STORM_LAST_SYNC");
    if (last && ++count == atoi(last)) raise(SIGKILL);
}

#define SYNC(name) \
    int name(int file) { \
        REAL(name); \
        shim->syncs++; \
        die_at_last_sync(); \
        if (shim->sync_delay_ms) usleep(shim->sync_delay_ms * 1000); \
        return is_refused(file, &shim->syncs_fail) ? -1 : real(file); \
    }

#define TRANSFER(name, setting, parameters, arguments) \
    ssize_t name parameters { \
        REAL(name); \
        return shim && is_refused(file, &shim->setting) ? -1 : real arguments; \
    }

SYNC(fsync)
SYNC(fdatasync)
TRANSFER(write, writes_fail, (int file, const void *data, size_t size), (file, data, size))
TRANSFER(pwrite64, writes_fail, (int file, const void *data, size_t size, off64_t at), (file, data, size, at))
TRANSFER(read, reads_fail, (int file, void *data, size_t size), (file, data, size))
TRANSFER(pread64, reads_fail, (int file, void *data, size_t size, off64_t at), (file, data, size, at))

// Gossip lets the system choose the source of its connections. On loopback that is 127.0.0.1, which no partition cuts.
int connect(int file, const struct sockaddr *target, socklen_t size) {
    REAL(connect);
    if (target->sa_family == AF_INET && ntohs(((const struct sockaddr_in *)target)->sin_port) == 8301) {
        struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr.s_addr = inet_addr(getenv("STORM_ADDRESS"))};
        // This fails if the socket has an address already.
        bind(file, (struct sockaddr *)&own, sizeof own);
    }
    return real(file, target, size);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int result = real(clock, time);
    if (shim && result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += shim->clock_offset;
    }
    return result;
}
