/* Completes the clock of the chaos suite to a library of its own. */
#include <pthread.h>
#include <stdint.h>
#include <threads.h>

int64_t shift_ns = SHIFT_NS;

int64_t clock_offset_ns(void)
{
    return shift_ns;
}

/* librdkafka waits with this function. In glibc, it would bypass the shifted pthread_cond_timedwait. */
int cnd_timedwait(cnd_t *condition, mtx_t *mutex, const struct timespec *until)
{
    return pthread_cond_timedwait((pthread_cond_t *)condition, (pthread_mutex_t *)mutex, until) ? thrd_timedout : thrd_success;
}
