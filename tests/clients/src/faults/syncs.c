// `syncs ORDERS PROGRAM [ARGUMENT...]` executes a program whose calls of fsync and fdatasync can be delayed.
//
// A second process supervises these calls through seccomp. Unlike strace, that slows no other call, and unlike LD_PRELOAD, it
// works for Go. The file ORDERS.PID contains three numbers: the percentage of calls to delay, that delay in ns, and a time of
// CLOCK_MONOTONIC in ns before which no call continues.

#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Since Linux 5.19. A signal does not interrupt a delayed call.
#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

#define SECOND_NS 1000000000LL

struct call {
  __u64 id;
  long long due_ns;
};

static int listener;

static long check(long result, const char *what) {
  if (result < 0) {
    perror(what);
    exit(1);
  }
  return result;
}

static long long now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static void resume(__u64 id) {
  struct seccomp_notif_resp response = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
  // This fails only if the caller was killed.
  ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

static void *resume_later(void *argument) {
  struct call *call = argument;
  struct timespec due = {call->due_ns / SECOND_NS, call->due_ns % SECOND_NS};
  clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL);
  resume(call->id);
  free(call);
  return NULL;
}

static long long read_due_ns(const char *orders) {
  long long percent = 0, delay_ns = 0, due_ns = 0;
  FILE *file = fopen(orders, "r");
  if (file) {
    if (fscanf(file, "%lld %lld %lld", &percent, &delay_ns, &due_ns) != 3) percent = 0;
    fclose(file);
  }
  return random() % 100 < percent ? now_ns() + delay_ns : due_ns;
}

static void supervise(const char *orders) {
  struct pollfd waiting = {.fd = listener, .events = POLLIN};
  srandom(getpid());
  while (poll(&waiting, 1, -1) > 0 && (waiting.revents & POLLIN)) {
    struct seccomp_notif notification = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &notification) < 0) continue;
    struct call now = {notification.id, read_due_ns(orders)};
    struct call *later = now.due_ns > now_ns() ? malloc(sizeof now) : NULL;
    if (later) {
      pthread_t thread;
      *later = now;
      check(-pthread_create(&thread, NULL, resume_later, later), "pthread_create");
      pthread_detach(thread);
    } else {
      resume(now.id);
    }
  }
}

static int install_filter(void) {
  struct sock_filter filter[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
  unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  check(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "prctl");
  return check(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program), "seccomp");
}

int main(int count, char **arguments) {
  if (count < 3) return 2;
  char orders[4096];
  pid_t pid = getpid();
  int sockets[2];
  snprintf(orders, sizeof orders, "%s.%d", arguments[1], pid);
  check(socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, sockets), "socketpair");
  if (check(fork(), "fork") == 0) {
    // The supervisor copies the listener from the program's process, and ends with that process.
    check(prctl(PR_SET_PDEATHSIG, SIGKILL), "prctl");
    close(sockets[0]);
    check(read(sockets[1], &listener, sizeof listener) - 1, "read");
    long process = check(syscall(SYS_pidfd_open, pid, 0), "pidfd_open");
    listener = check(syscall(SYS_pidfd_getfd, process, listener, 0), "pidfd_getfd");
    check(write(sockets[1], "", 1), "write");
    for (int stream = 0; stream <= STDERR_FILENO; stream++) close(stream);
    supervise(orders);
    return 0;
  }
  close(sockets[1]);
  listener = install_filter();
  char done;
  check(write(sockets[0], &listener, sizeof listener), "write");
  check(read(sockets[0], &done, 1) - 1, "the supervisor");
  check(execv(arguments[2], arguments + 2), arguments[2]);
}
