/*
 * The control file: rules for faults. The harness writes it, and both sides map it into memory, so that changes apply
 * immediately.
 *
 *     offset  0  u64  generation, incremented by the harness after it has written new rules
 *             8  i64  offset added to the clock, in nanoseconds
 *            16  u64  number of disk changes made by this process (written here)
 *            32  u64  for each of 32 rules: number of calls that matched it (written here)
 *          4096       the rules, one per line, terminated by NUL
 *
 * A rule has these fields, separated by spaces: kinds of calls (separated by commas), action, argument, first match to
 * apply to, number of matches to apply to (0: all), and a pattern for paths (fnmatch(3)). Actions:
 *
 *     fail ERRNO         the call fails
 *     slow MILLISECONDS  the call is delayed
 *     short BYTES        this many bytes are written, then the call fails with ENOSPC
 *     torn BYTES         this many bytes are written, then the process dies
 *     lie 0              a sync reports success without being done
 *
 * A line `cut N` kills the process after its Nth disk change.
 *
 * With MILLPOND_DISK_TRACE, each call is written to that file as text: its kinds (enum call) as a number, the injected errno
 * or 0, and its path. Lines that the process prints to stderr are included as calls of kind 0, with the text as the path.
 */
#include "preload.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define RULES 32
#define TEXT_AT 4096
#define CONTROL_BYTES 16384

struct control {
    _Atomic uint64_t generation;
    _Atomic int64_t clock_offset_ns;
    _Atomic uint64_t operations;
    uint64_t unused;
    _Atomic uint64_t met[RULES];
};

enum action { FAIL, SLOW, SHORT, TORN, LIE };

struct rule {
    unsigned calls;
    enum action action;
    long argument;
    uint64_t from;
    uint64_t times;
    char paths[PATH_MAX];
};

static struct control *control;
static char under[PATH_MAX];
static size_t under_length;

static pthread_mutex_t rules_lock = PTHREAD_MUTEX_INITIALIZER;
static struct rule rules[RULES];
static int rules_count;
static uint64_t rules_generation;
static uint64_t cut_after;
static int trace_fd = -1;

/* Exits. Otherwise a run without faults would look like a passed test. */
static _Noreturn void refuse(const char *what, const char *which)
{
    fprintf(stderr, "cannot preload the faulty disk: %s: %s\n", what, which);
    _exit(99);
}

/* Opens a file with a high descriptor number, because the process may expect the low ones to be free. */
int open_apart(const char *path)
{
    int fd = syscall(SYS_openat, AT_FDCWD, path, O_WRONLY | O_APPEND | O_CLOEXEC);
    if (fd < 0)
        refuse("cannot write", path);
    int apart = fcntl(fd, F_DUPFD_CLOEXEC, 500);
    close(fd);
    return apart;
}

__attribute__((constructor)) static void begin(void)
{
    const char *path = getenv("MILLPOND_DISK"), *part = getenv("MILLPOND_DISK_UNDER");
    const char *journal = getenv("MILLPOND_DISK_JOURNAL"), *trace = getenv("MILLPOND_DISK_TRACE");
    /* Do not affect child processes. */
    unsetenv("LD_PRELOAD");
    if (!path)
        return;
    if (!part || part[0] != '/' || strlen(part) >= sizeof under)
        refuse("MILLPOND_DISK_UNDER is not an absolute path", part ? part : "");
    int fd = syscall(SYS_openat, AT_FDCWD, path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        refuse("no control file", path);
    void *memory = mmap(nullptr, CONTROL_BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (memory == MAP_FAILED)
        refuse("cannot map the control file", path);
    close(fd);
    strcpy(under, part);
    under_length = strlen(under);
    if (journal)
        journal_open(journal);
    if (trace)
        trace_fd = open_apart(trace);
    control = memory;
    control->operations = 0;
}

static unsigned calls_of(char *text)
{
    static const struct { const char *name; unsigned call; } names[] = {
        {"open", CALL_OPEN}, {"create", CALL_CREATE}, {"mkdir", CALL_MKDIR}, {"link", CALL_LINK},
        {"rename", CALL_RENAME}, {"remove", CALL_REMOVE}, {"write", CALL_WRITE}, {"grow", CALL_GROW},
        {"truncate", CALL_TRUNCATE}, {"read", CALL_READ}, {"sync", CALL_SYNC}, {"sync-directory", CALL_SYNC_DIRECTORY},
    };
    unsigned calls = 0;
    char *rest = nullptr;
    for (char *name = strtok_r(text, ",", &rest); name; name = strtok_r(nullptr, ",", &rest)) {
        size_t i = 0, count = sizeof names / sizeof *names;
        while (i < count && strcmp(names[i].name, name) != 0)
            i++;
        if (i == count)
            refuse("no such call", name);
        calls |= names[i].call;
    }
    return calls;
}

static enum action action_of(const char *text)
{
    static const char *const names[] = {"fail", "slow", "short", "torn", "lie"};
    for (int i = 0; i < 5; i++)
        if (strcmp(names[i], text) == 0)
            return (enum action)i;
    refuse("no such action", text);
}

/* Reads the rules again. The caller holds the lock. */
static void read_rules(uint64_t generation)
{
    char text[CONTROL_BYTES - TEXT_AT + 1];
    memcpy(text, (char *)control + TEXT_AT, sizeof text - 1);
    text[sizeof text - 1] = 0;
    rules_count = 0;
    cut_after = 0;
    char *rest = nullptr;
    for (char *line = strtok_r(text, "\n", &rest); line; line = strtok_r(nullptr, "\n", &rest)) {
        char calls[256], action[16];
        struct rule *rule = &rules[rules_count];
        if (sscanf(line, "cut %lu", &cut_after) == 1)
            continue;
        if (rules_count == RULES || sscanf(line, "%255s %15s %ld %lu %lu %4095s", calls, action, &rule->argument,
                                           &rule->from, &rule->times, rule->paths) != 6)
            refuse("invalid rule", line);
        rule->calls = calls_of(calls);
        rule->action = action_of(action);
        control->met[rules_count] = 0;
        rules_count++;
    }
    rules_generation = generation;
}

/* Reads the rules again if they have changed. The caller holds the lock. */
static void refresh(void)
{
    uint64_t generation = atomic_load_explicit(&control->generation, memory_order_acquire);
    if (generation != rules_generation)
        read_rules(generation);
}

bool watches(const char *path)
{
    return control && strncmp(path, under, under_length) == 0
        && (path[under_length] == '/' || path[under_length] == 0);
}

static void trace(unsigned calls, int error, const char *path)
{
    char line[PATH_MAX + 32];
    int saved = errno, length = snprintf(line, sizeof line, "%u %d %s\n", calls, error, path);
    if (syscall(SYS_write, trace_fd, line, length) != length)
        refuse("cannot write", "the trace");
    errno = saved;
}

void trace_words(const char *words, size_t length)
{
    char line[80];
    size_t end = 0;
    if (trace_fd < 0)
        return;
    while (end < length && end < sizeof line - 1 && words[end] != '\n')
        end++;
    memcpy(line, words, end);
    line[end] = 0;
    trace(0, 0, line);
}

struct verdict consult(unsigned calls, const char *path)
{
    struct verdict verdict = {.error = 0, .bytes = -1, .die = false};
    long wait_ms = 0;
    pthread_mutex_lock(&rules_lock);
    refresh();
    for (int i = 0; i < rules_count; i++) {
        const struct rule *rule = &rules[i];
        if (!(rule->calls & calls) || fnmatch(rule->paths, path, 0) != 0)
            continue;
        uint64_t meeting = ++control->met[i];
        if (meeting < rule->from || (rule->times && meeting >= rule->from + rule->times))
            continue;
        switch (rule->action) {
        case FAIL:
            verdict = (struct verdict){.error = (int)rule->argument, .bytes = 0, .die = false};
            break;
        case SLOW:
            wait_ms += rule->argument;
            break;
        case SHORT:
            verdict = (struct verdict){.error = ENOSPC, .bytes = rule->argument, .die = false};
            break;
        case TORN:
            verdict = (struct verdict){.error = EIO, .bytes = rule->argument, .die = true};
            break;
        case LIE:
            verdict.lie = true;
            break;
        }
    }
    /* Trace under the lock, so that lines are in the order in which calls matched rules. */
    if (trace_fd >= 0)
        trace(calls, verdict.error, path);
    pthread_mutex_unlock(&rules_lock);
    if (wait_ms) {
        struct timespec time = {.tv_sec = wait_ms / 1000, .tv_nsec = wait_ms % 1000 * 1000000};
        while (syscall(SYS_nanosleep, &time, &time) != 0 && errno == EINTR)
            ;
    }
    return verdict;
}

int64_t clock_offset_ns(void)
{
    return control ? atomic_load_explicit(&control->clock_offset_ns, memory_order_relaxed) : 0;
}

/* Counts a disk change. The caller holds the journal's lock, so no change follows the one that kills the process. */
void count_operation(void)
{
    uint64_t operations = ++control->operations;
    pthread_mutex_lock(&rules_lock);
    refresh();
    bool cut = cut_after && operations >= cut_after;
    pthread_mutex_unlock(&rules_lock);
    if (cut)
        die();
}

_Noreturn void die(void)
{
    syscall(SYS_kill, getpid(), SIGKILL);
    for (;;)
        pause();
}

/* Removes `//`, `/./` and a trailing `/`. */
static void tidy(char *path)
{
    char *to = path;
    for (const char *from = path; *from; from++) {
        if (from[0] == '/' && (from[1] == '/' || from[1] == 0))
            continue;
        if (from[0] == '/' && from[1] == '.' && (from[2] == '/' || from[2] == 0)) {
            from++;
            continue;
        }
        *to++ = *from;
    }
    *to = 0;
}

bool path_of(int fd, char path[PATH_MAX])
{
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = syscall(SYS_readlinkat, AT_FDCWD, link, path, PATH_MAX - 1);
    if (length <= 0)
        return false;
    path[length] = 0;
    return true;
}

bool whole_path(int directory, const char *path, char whole[PATH_MAX])
{
    int saved = errno;
    bool known = true;
    if (!control || !path)
        return false;
    if (path[0] == '/') {
        known = strlen(path) < PATH_MAX;
        if (known)
            strcpy(whole, path);
    } else {
        known = directory == AT_FDCWD ? getcwd(whole, PATH_MAX) != nullptr : path_of(directory, whole);
        known = known && strlen(whole) + 1 + strlen(path) < PATH_MAX;
        if (known) {
            strcat(whole, "/");
            strcat(whole, path);
        }
    }
    if (known)
        tidy(whole);
    errno = saved;
    return known;
}
