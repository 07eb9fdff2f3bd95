// Between a daemon and the kernel: fsync that fails or does not return, slow reads, a wall clock that is wrong,
// and a thread that stands still right after it has accepted a connection, as a mapped file says.
// Preloaded; the file is named by ORCH_SHIM. The monotonic clocks have an offset of their own, so that a test can skip a timeout.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

struct orders {
    int64_t clock_offset_s;
    // 1: it fails, 2: it does not return before this changes.
    int64_t sync;
    // 1: it does not return a TCP connection before this changes.
    int64_t accept;
    int64_t monotonic_offset_s;
    int64_t large_read_delay_ms;
};

static const volatile struct orders none;
static const volatile struct orders *orders = &none;

[[gnu::constructor]] static void map_orders() {
    const char *path = getenv("ORCH_SHIM");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *mapped = mmap(nullptr, sizeof(struct orders), PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) orders = mapped;
    close(file);
}

static bool refused() {
    while (orders->sync == 2) usleep(1000);
    if (orders->sync) errno = EIO;
    return orders->sync != 0;
}

int fsync(int file) { return refused() ? -1 : (int)syscall(SYS_fsync, file); }

int fdatasync(int file) { return refused() ? -1 : (int)syscall(SYS_fdatasync, file); }

ssize_t pread64(int file, void *buffer, size_t length, off64_t offset) {
    if (length >= 128 << 10 && orders->large_read_delay_ms) usleep(1000 * orders->large_read_delay_ms);
    return syscall(SYS_pread64, file, buffer, length, offset);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int done = (int)syscall(SYS_clock_gettime, clock, now);
    if (done == 0 && clock == CLOCK_REALTIME) now->tv_sec += orders->clock_offset_s;
    if (done == 0 && (clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)) now->tv_sec += orders->monotonic_offset_s;
    return done;
}

int accept4(int listener, struct sockaddr *peer, socklen_t *length, int flags) {
    int accepted = (int)syscall(SYS_accept4, listener, peer, length, flags);
    if (accepted >= 0 && orders->accept && peer && peer->sa_family != AF_UNIX) {
        dprintf(STDERR_FILENO, "shim: accept hangs\n");
        while (orders->accept) usleep(1000);
    }
    return accepted;
}
