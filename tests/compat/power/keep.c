// Loaded into a program by LD_PRELOAD: notes what a power loss would leave of the folder $DISK.
//
// At each fsync or fdatasync of a file its bytes are copied to $KEPT, and at each fsync of a folder the names in it, as
// lines `f ID NAME` or `d ID NAME`. Copies are named by the file's ID, since a name may come to stand for another file.
// While there is a file $KEPT/hold, no file is synced any more: $KEPT/held tells that one waits for it.
#define _GNU_SOURCE
#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int identify(int folder, const char *name, struct statx *about, char id[64]) {
    if (statx(folder, name, *name ? 0 : AT_EMPTY_PATH, STATX_BASIC_STATS | STATX_BTIME, about)) return -1;
    // A number of a removed file is used again, but not with the same time.
    return snprintf(id, 64, "%llu-%lld.%u", (unsigned long long)about->stx_ino, (long long)about->stx_btime.tv_sec,
                    about->stx_btime.tv_nsec);
}

static void keep_file(int file, int copy, off_t length) {
    static __thread char bytes[1 << 16];
    if (ftruncate(copy, length)) abort();
    for (off_t at = 0; (at = lseek(file, at, SEEK_DATA)) >= 0;) {
        off_t end = lseek(file, at, SEEK_HOLE);
        for (ssize_t count; at < end && (count = pread(file, bytes, sizeof bytes, at)) > 0; at += count)
            if (pwrite(copy, bytes, count, at) != count) abort();
    }
}

static void keep_names(const char *path, FILE *copy) {
    DIR *folder = opendir(path);
    if (!folder) abort();
    for (struct dirent *entry; (entry = readdir(folder));) {
        struct statx about;
        char id[64];
        if (!strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..")) continue;
        if (identify(dirfd(folder), entry->d_name, &about, id) < 0) continue;
        fprintf(copy, "%c %s %s\n", S_ISDIR(about.stx_mode) ? 'd' : 'f', id, entry->d_name);
    }
    closedir(folder);
}

static int sync_and_keep(long call, int fd) {
    const char *disk = getenv("DISK"), *kept = getenv("KEPT");
    char own[64], path[4096], copy[4200], begun[4200], id[64];
    struct statx about;
    snprintf(own, sizeof own, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(own, path, sizeof path - 1);
    if (length < 0 || strncmp(path, disk, strlen(disk))) return syscall(call, fd);
    path[length] = 0;
    if (identify(fd, "", &about, id) < 0) abort();
    snprintf(copy, sizeof copy, "%s/hold", kept);
    if (S_ISREG(about.stx_mode) && !access(copy, F_OK)) {
        snprintf(copy, sizeof copy, "%s/held", kept);
        close(open(copy, O_CREAT | O_WRONLY, 0600));
        for (;;) pause();
    }
    if (syscall(call, fd)) return -1;
    snprintf(copy, sizeof copy, "%s/%s", kept, strcmp(path, disk) ? id : "root");
    if (S_ISDIR(about.stx_mode)) {
        snprintf(begun, sizeof begun, "%s.%d", copy, gettid());
        FILE *names = fopen(begun, "w");
        if (!names) abort();
        keep_names(path, names);
        if (fclose(names) || rename(begun, copy)) abort();
    } else {
        // A process that ends meanwhile leaves some new bytes and some old ones, as a power loss does.
        int from = open(own, O_RDONLY | O_CLOEXEC), to = open(copy, O_CREAT | O_WRONLY | O_CLOEXEC, 0600);
        if (from < 0 || to < 0) abort();
        keep_file(from, to, about.stx_size);
        close(from);
        close(to);
    }
    return 0;
}

int fsync(int fd) { return sync_and_keep(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_and_keep(SYS_fdatasync, fd); }
