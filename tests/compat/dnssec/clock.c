// Preloaded into an agent to set its wall clock. The size of the file $CLOCK_FILE is the Unix time in hours.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    struct stat file;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && stat(getenv("CLOCK_FILE"), &file) == 0) {
        *time = (struct timespec){.tv_sec = file.st_size * 3600};
    }
    return result;
}
