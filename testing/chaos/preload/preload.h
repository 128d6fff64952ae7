/*
 * Injects disk and clock faults into a process. This library is preloaded and intercepts calls to libc.
 *
 * It does nothing unless MILLPOND_DISK names a control file (control.c). It only watches paths below MILLPOND_DISK_UNDER.
 * With MILLPOND_DISK_JOURNAL it also records every change below that path (journal.c), so that the harness can reconstruct
 * what a power failure would have left.
 *
 * The library makes raw system calls, so that it never intercepts itself.
 */
#ifndef MILLPOND_PRELOAD_H
#define MILLPOND_PRELOAD_H

#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include <limits.h>
#include <stdint.h>
#include <sys/types.h>

/* Visible to the process. All other symbols of the library are hidden. */
#define INTERPOSED __attribute__((visibility("default")))

/* Kinds of calls, as named in rules. A call can have several kinds. */
enum call {
    CALL_OPEN = 1,
    CALL_CREATE = 2,
    CALL_MKDIR = 4,
    CALL_LINK = 8,
    CALL_RENAME = 16,
    CALL_REMOVE = 32,
    CALL_WRITE = 64,
    CALL_GROW = 128, /* writes or allocates beyond the end of the file, which fails on a full disk */
    CALL_TRUNCATE = 256,
    CALL_READ = 512,
    CALL_SYNC = 1024,
    CALL_SYNC_DIRECTORY = 2048,
};

/* What happens to a call. */
struct verdict {
    int error;     /* errno to fail with, or 0 */
    ssize_t bytes; /* bytes to write before that, or -1 for all */
    bool die;      /* the process then kills itself */
    bool lie;      /* a sync reports success without being done */
};

/* Kinds of journal records, read by src/disk/journal.rs. */
enum record {
    RECORD_FILE = 1,       /* inode, path: file created */
    RECORD_DIRECTORY = 2,  /* inode, path */
    RECORD_LINK = 3,       /* inode, path: additional name */
    RECORD_RENAME = 4,     /* inode, old path, NUL, new path */
    RECORD_REMOVE = 5,     /* inode, path */
    RECORD_WRITE = 6,      /* inode, offset, bytes */
    RECORD_LENGTH = 7,     /* inode, length: set to this length */
    RECORD_GROW = 8,       /* inode, length: at least this long */
    RECORD_SYNC = 9,       /* inode, number of the sync: started */
    RECORD_SYNCED = 10,    /* inode, number of the sync: succeeded */
    RECORD_SYNC_LOST = 11, /* inode, number of the sync: failed */
};

/* control.c */
bool watches(const char *path);
struct verdict consult(unsigned calls, const char *path);
void trace_words(const char *words, size_t length);
int64_t clock_offset_ns(void);
int open_apart(const char *path);
void count_operation(void);
_Noreturn void die(void);
bool whole_path(int directory, const char *path, char whole[PATH_MAX]);
bool path_of(int fd, char path[PATH_MAX]);

/* journal.c */
bool journal_on(void);
void journal_open(const char *path);
void journal_lock(void);
void journal_unlock(void);
void journal_name(enum record kind, uint64_t inode, const char *path, const char *to);
void journal_bytes(uint64_t inode, uint64_t offset, const void *bytes, size_t length);
void journal_number(enum record kind, uint64_t inode, uint64_t number);

#endif
