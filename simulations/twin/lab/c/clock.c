// The preloaded library that gives a process the clocks of a simulated machine.
//
// The lab owns the time, and src/clock.rs is the other end. A timed wait enters its deadline in the shared page, and
// then waits without a time-out. The lab interrupts the thread with a signal when the deadline has come. The lab
// repeats the signal until the entry is gone, so a signal that comes just before the wait does no harm.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define WAITS_MAX 128
#define SECOND 1000000000LL
#define NEVER INT64_MAX
// Each reading moves the clock by so many nanoseconds, so that a loop which spins on the clock ends.
#define READING 200
#define SHORT_PAUSE 100000

// The libc function that this library hides.
#define REAL(name)                                  \
    ({                                              \
        static void *_Atomic found;                 \
        if (!found) found = dlsym(RTLD_NEXT, #name); \
        (__typeof__(&name))found;                   \
    })

// `Page` in src/clock.rs has the same layout.
struct page {
    _Atomic int64_t uptime;
    _Atomic int64_t date_of_boot;
    struct wait {
        _Atomic int64_t thread;
        _Atomic int64_t deadline;
    } waits[WAITS_MAX];
};

static struct page *page;
static char synchronized_path[PATH_MAX];
static char boot_id_path[PATH_MAX];

// One timer descriptor for each thread. It expires when that thread waits in epoll_wait.
static __thread int timer;
static __thread int64_t timer_deadline = NEVER;
static __thread int64_t thread;

static void interrupt(int signal) { (void)signal; }

// The allocator reads the clock before constructors run, so the first use attaches.
static struct page *machine(void) {
    if (page) return page;
    const char *folder = getenv("OUTPOST_TWIN_MACHINE");
    if (!folder) abort();
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/clock", folder);
    snprintf(boot_id_path, sizeof boot_id_path, "%s/boot_id", folder);
    snprintf(synchronized_path, sizeof synchronized_path, "%s/synchronized", folder);
    int file = openat(AT_FDCWD, path, O_RDWR | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof *page, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    page = mapped;
    return page;
}

__attribute__((constructor)) static void attach(void) {
    machine();
    // Without the lab, no wait would ever end.
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    struct sigaction action = {.sa_handler = interrupt, .sa_flags = SA_RESTART};
    sigaction(SIGURG, &action, NULL);
}

// ---- Clocks

static int64_t uptime(void) { return atomic_fetch_add(&machine()->uptime, READING); }

static int is_wall(clockid_t clock) { return clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE; }

static int is_monotonic(clockid_t clock) {
    return clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_MONOTONIC_RAW ||
           clock == CLOCK_BOOTTIME;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!is_wall(clock) && !is_monotonic(clock)) return REAL(clock_gettime)(clock, time);
    int64_t now = uptime() + (is_wall(clock) ? machine()->date_of_boot : 0);
    *time = (struct timespec){now / SECOND, now % SECOND};
    return 0;
}

time_t time(time_t *copy) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (copy) *copy = now.tv_sec;
    return now.tv_sec;
}

// ---- Waits

// The uptime at which a wait ends.
static int64_t deadline_of(const struct timespec *time, int is_absolute, clockid_t clock) {
    if (!time || time->tv_sec > NEVER / SECOND / 2) return NEVER;
    int64_t nanoseconds = time->tv_sec * SECOND + time->tv_nsec;
    if (!is_absolute) return uptime() + nanoseconds;
    return is_wall(clock) ? nanoseconds - machine()->date_of_boot : nanoseconds;
}

static int64_t deadline_in_ms(int milliseconds) {
    return milliseconds < 0 ? NEVER : uptime() + milliseconds * 1000000LL;
}

static int is_over(int64_t deadline) { return deadline <= machine()->uptime; }

static struct wait *enter(int64_t deadline) {
    if (deadline == NEVER) return NULL;
    if (!thread) thread = gettid();
    for (struct wait *wait = machine()->waits; wait < machine()->waits + WAITS_MAX; wait++) {
        int64_t nobody = 0;
        if (atomic_compare_exchange_strong(&wait->thread, &nobody, thread)) {
            wait->deadline = deadline;
            return wait;
        }
    }
    abort();
}

static void leave(struct wait *wait) {
    if (!wait) return;
    wait->deadline = 0;
    wait->thread = 0;
}

static int is_interrupted(long result) { return result < 0 && errno == EINTR; }

int ppoll(struct pollfd *files, nfds_t count, const struct timespec *timeout, const sigset_t *mask) {
    static const struct timespec at_once;
    int64_t deadline = deadline_of(timeout, 0, CLOCK_MONOTONIC);
    struct wait *wait = enter(deadline);
    int result;
    do {
        result = REAL(ppoll)(files, count, is_over(deadline) ? &at_once : NULL, mask);
    } while (is_interrupted(result));
    leave(wait);
    return result;
}

int poll(struct pollfd *files, nfds_t count, int milliseconds) {
    struct timespec timeout = {milliseconds / 1000, milliseconds % 1000 * 1000000L};
    return ppoll(files, count, milliseconds < 0 ? NULL : &timeout, NULL);
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *rest) {
    (void)rest;
    int64_t deadline = deadline_of(time, flags & TIMER_ABSTIME, clock);
    // Such a pause only lets other threads run, and one of them may spin until it is over.
    if (deadline - uptime() <= SHORT_PAUSE) return sched_yield();
    struct wait *wait = enter(deadline);
    while (!is_over(deadline)) pause();
    leave(wait);
    return 0;
}

int nanosleep(const struct timespec *time, struct timespec *rest) {
    return clock_nanosleep(CLOCK_MONOTONIC, 0, time, rest);
}

int timerfd_settime(int file, int flags, const struct itimerspec *time, struct itimerspec *former) {
    static const struct itimerspec off;
    // The program has no periodic timer, and a wrong imitation of one would go unnoticed.
    if (time->it_interval.tv_sec || time->it_interval.tv_nsec) abort();
    int is_set = time->it_value.tv_sec || time->it_value.tv_nsec;
    timer = file;
    timer_deadline = deadline_of(is_set ? &time->it_value : NULL, flags & TFD_TIMER_ABSTIME, CLOCK_MONOTONIC);
    return REAL(timerfd_settime)(file, 0, &off, former);
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int milliseconds) {
    static const struct itimerspec in_the_past = {.it_value = {0, 1}};
    int64_t deadline = deadline_in_ms(milliseconds);
    int result;
    do {
        if (is_over(timer_deadline)) {
            timer_deadline = NEVER;
            REAL(timerfd_settime)(timer, TFD_TIMER_ABSTIME, &in_the_past, NULL);
        }
        struct wait *wait = enter(deadline < timer_deadline ? deadline : timer_deadline);
        result = REAL(epoll_wait)(epoll, events, count, is_over(deadline) ? 0 : -1);
        leave(wait);
    } while (is_interrupted(result));
    return result;
}

// Rust's locks and channels wait for a futex through this function.
long syscall(long number, ...) {
    long words[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) words[at] = va_arg(list, long);
    va_end(list);
    int command = words[1] & FUTEX_CMD_MASK;
    int is_timed = number == SYS_futex && words[3] && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET);
    if (!is_timed) return REAL(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);

    // A signal ends only a wait that has a time-out. The kernel restarts any other.
    static const struct timespec distant = {INT32_MAX, 0};
    clockid_t clock = words[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    int64_t deadline = deadline_of((struct timespec *)words[3], command == FUTEX_WAIT_BITSET, clock);
    long operation = words[1] & ~FUTEX_CLOCK_REALTIME;
    struct wait *wait = enter(deadline);
    long result;
    do {
        if (is_over(deadline)) {
            errno = ETIMEDOUT;
            result = -1;
        } else {
            result = REAL(syscall)(number, words[0], operation, words[2], &distant, words[4], words[5]);
        }
    } while (is_interrupted(result));
    leave(wait);
    return result;
}

// ---- Files of the machine

static const char *own(const char *path) {
    // Rust probes for statx with a null pointer, although libc declares that it takes none.
    const char *volatile checked = path;
    if (!checked) return path;
    machine();
    if (!strcmp(path, "/proc/sys/kernel/random/boot_id")) return boot_id_path;
    if (!strcmp(path, "/run/systemd/timesync/synchronized")) return synchronized_path;
    return path;
}

static int open_uptime(void) {
    int file = memfd_create("uptime", MFD_CLOEXEC);
    dprintf(file, "%.2f 0.00\n", (double)uptime() / SECOND);
    lseek(file, 0, SEEK_SET);
    return file;
}

int open64(const char *path, int flags, ...) {
    va_list list;
    va_start(list, flags);
    mode_t mode = va_arg(list, mode_t);
    va_end(list);
    return strcmp(path, "/proc/uptime") ? REAL(open64)(own(path), flags, mode) : open_uptime();
}

int stat64(const char *restrict path, struct stat64 *restrict facts) { return REAL(stat64)(own(path), facts); }

int statx(int folder, const char *restrict path, int flags, unsigned mask, struct statx *restrict facts) {
    return REAL(statx)(folder, own(path), flags, mask, facts);
}
