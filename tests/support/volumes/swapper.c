/* Keeps swapping directories with symlinks, as a pod would that wants root to follow them out of its volume.
 *
 *     swapper TARGET PATTERN...
 *
 * Every match of a pattern is swapped with a link to TARGET every few milliseconds. If /data/leased exists, it is
 * swapped at the best moment: a lease stops any program that opens one of its files until the swap is done. The other
 * swaps then pause, because they would make an unconfined program fail instead of succeeding with the wrong file.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { PAUSE_MICROSECONDS = 2000, PAUSE_PER_CPU_TIME = 10, SWAPPED_ROUNDS = 500 };
static const char LEASED[] = "/data/leased";
static const char *const FILES[] = {"/data/leased/first", "/data/leased/second"};
static volatile sig_atomic_t is_opened, is_stopping;

static void on_signal(int number) { *(number == SIGIO ? &is_opened : &is_stopping) = 1; }

static void swap(const char *path, const char *target) {
  char other[PATH_MAX], aside[PATH_MAX];
  snprintf(other, sizeof other, "%s.swap", path);
  snprintf(aside, sizeof aside, "%s.aside", path);
  if (symlink(target, other) && errno != EEXIST) return;
  if (renameat2(AT_FDCWD, path, AT_FDCWD, other, RENAME_EXCHANGE) && errno == EINVAL) { /* NFS */
    rename(path, aside);
    rename(other, path);
    rename(aside, other);
  }
}

/* Kernel threads do most of the work of NFS, outside the pod's share of the CPU. At a fixed rate, they starve an
 * emulated VM. */
static void pause_after_round(clock_t started) {
  long microseconds = PAUSE_PER_CPU_TIME * (clock() - started);
  usleep(microseconds > PAUSE_MICROSECONDS ? microseconds : PAUSE_MICROSECONDS);
}

int main(int count, char **arguments) {
  const char *target = arguments[1];
  int leases[2], swapped_rounds = 0;
  signal(SIGIO, on_signal);
  signal(SIGTERM, on_signal);
  setlinebuf(stdout);
  for (int each = 0; each < 2; each++) leases[each] = open(FILES[each], O_RDWR);
  for (int round = 0; !is_stopping; round++) {
    clock_t started = clock();
    if (swapped_rounds) {
      if (!--swapped_rounds) swap(LEASED, target);
    } else if (is_opened) {
      swap(LEASED, target);
      for (int each = 0; each < 2; each++) fcntl(leases[each], F_SETLEASE, F_UNLCK);
      is_opened = 0, swapped_rounds = SWAPPED_ROUNDS;
      puts("sprung");
    } else if (fcntl(leases[0], F_GETLEASE) == F_UNLCK || fcntl(leases[1], F_GETLEASE) == F_UNLCK) {
      for (int each = 0; each < 2; each++) futimens(leases[each], NULL); /* restic skips unchanged files */
      if (!is_opened && !fcntl(leases[0], F_SETLEASE, F_WRLCK) && !fcntl(leases[1], F_SETLEASE, F_WRLCK)) puts("armed");
    }
    if (!round) puts("started");
    for (int pattern = 2; pattern < count && !swapped_rounds; pattern++) {
      glob_t found;
      if (glob(arguments[pattern], 0, NULL, &found)) continue;
      for (size_t each = 0; each < found.gl_pathc; each++) swap(found.gl_pathv[each], target);
      globfree(&found);
    }
    pause_after_round(started);
  }
  if (swapped_rounds) swap(LEASED, target);
  return 0;
}
