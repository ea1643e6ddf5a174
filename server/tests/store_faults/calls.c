// Fails the system calls of a process on files below one directory. Loaded with LD_PRELOAD.
//
//   FAULT_DIR    the directory
//   FAULT_TRACE  a file to which each call is appended as "name path"
//   FAULT_AT     the number of the first call that fails, from 1
//   FAULT_COUNT  how many calls fail from there on
//   FAULT_ERRNO  their error, or 0 to kill the process
//   FAULT_THREAD if set, only calls of threads whose name contains this text are counted
//   FAULT_CALL   if set, only calls with this name are counted
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum space { KEEPS_SPACE, NEEDS_SPACE };

static const char *dir, *thread, *only;
static long first, count;
static int error, trace = -1;
static atomic_long calls;

static long number(const char *name) {
    const char *text = getenv(name);
    return text ? atol(text) : 0;
}

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("FAULT_TRACE");
    if (path) trace = syscall(SYS_openat, AT_FDCWD, path, O_WRONLY | O_CREAT | O_APPEND, 0600);
    first = number("FAULT_AT");
    count = number("FAULT_COUNT");
    error = number("FAULT_ERRNO");
    thread = getenv("FAULT_THREAD");
    only = getenv("FAULT_CALL");
    dir = getenv("FAULT_DIR");
}

static int fails(const char *name, const char *path, enum space space) {
    if (!dir || strncmp(path, dir, strlen(dir)) != 0) return 0;
    if (only && strcmp(name, only) != 0) return 0;
    char text[PATH_MAX + 32] = "";
    if (thread && (prctl(PR_GET_NAME, text) != 0 || !strstr(text, thread))) return 0;
    if (trace >= 0) syscall(SYS_write, trace, text, snprintf(text, sizeof text, "%s %s\n", name, path));
    if (error == ENOSPC && space == KEEPS_SPACE) return 0;
    long call = ++calls;
    if (call < first || call - first >= count) return 0;
    if (error == 0) kill(getpid(), SIGKILL);
    errno = error;
    return 1;
}

static int fails_on(const char *name, int file, enum space space) {
    char link[32], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return fails(name, path, space);
}

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    enum space space = flags & O_CREAT ? NEEDS_SPACE : KEEPS_SPACE;
    return fails(space == NEEDS_SPACE ? "create" : "open", path, space) ? -1 : REAL(open64)(path, flags, mode);
}
DIR *opendir(const char *path) {
    return fails("opendir", path, KEEPS_SPACE) ? NULL : REAL(opendir)(path);
}
int mkdir(const char *path, mode_t mode) {
    return fails("mkdir", path, NEEDS_SPACE) ? -1 : REAL(mkdir)(path, mode);
}
int rename(const char *from, const char *to) {
    return fails("rename", to, NEEDS_SPACE) ? -1 : REAL(rename)(from, to);
}
int unlink(const char *path) {
    return fails("unlink", path, KEEPS_SPACE) ? -1 : REAL(unlink)(path);
}
int unlinkat(int parent, const char *name, int flags) {
    return fails_on("unlinkat", parent, KEEPS_SPACE) ? -1 : REAL(unlinkat)(parent, name, flags);
}
ssize_t read(int file, void *bytes, size_t length) {
    return fails_on("read", file, KEEPS_SPACE) ? -1 : REAL(read)(file, bytes, length);
}
ssize_t pread64(int file, void *bytes, size_t length, off64_t at) {
    return fails_on("read", file, KEEPS_SPACE) ? -1 : REAL(pread64)(file, bytes, length, at);
}
ssize_t write(int file, const void *bytes, size_t length) {
    return fails_on("write", file, NEEDS_SPACE) ? -1 : REAL(write)(file, bytes, length);
}
ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t at) {
    return fails_on("write", file, NEEDS_SPACE) ? -1 : REAL(pwrite64)(file, bytes, length, at);
}
int ftruncate64(int file, off64_t length) {
    return fails_on("truncate", file, NEEDS_SPACE) ? -1 : REAL(ftruncate64)(file, length);
}
int fsync(int file) {
    return fails_on("sync", file, NEEDS_SPACE) ? -1 : REAL(fsync)(file);
}
int fdatasync(int file) {
    return fails_on("sync", file, NEEDS_SPACE) ? -1 : REAL(fdatasync)(file);
}
