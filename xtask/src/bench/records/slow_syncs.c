// Makes each sync last at least SYNC_NS, in a process that has this library in LD_PRELOAD. The compiler's -D sets SYNC_NS.

#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000L

static int slow_sync(long call, int file) {
  struct timespec until;
  clock_gettime(CLOCK_MONOTONIC, &until);
  until.tv_nsec += SYNC_NS;
  until.tv_sec += until.tv_nsec / NS_PER_S;
  until.tv_nsec %= NS_PER_S;
  int result = syscall(call, file);
  // clock_nanosleep returns its error, so errno stays that of the sync.
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR) {
  }
  return result;
}

int fsync(int file) { return slow_sync(SYS_fsync, file); }
int fdatasync(int file) { return slow_sync(SYS_fdatasync, file); }
