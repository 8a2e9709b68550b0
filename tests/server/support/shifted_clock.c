// Preloaded into one process: its wall clock is off by the seconds that the link $CLOCK_SHIFT names.
// While it is behind, the kernel seems to say that the clock is not synchronized.
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/timex.h>
#include <time.h>
#include <unistd.h>

static long shift(void) {
    char seconds[32] = {0};
    return 0 < readlink(getenv("CLOCK_SHIFT"), seconds, sizeof seconds - 1) ? atol(seconds) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME)
        time->tv_sec += shift();
    return result;
}

int adjtimex(struct timex *state) {
    state->status = shift() < 0 ? STA_UNSYNC : 0;
    return state->status ? TIME_ERROR : TIME_OK;
}
