"""A year on one small host, compressed into about an hour: ``make bench ONLY=year``.

The host has a 4 GB disk, and runs for 50 weeks of 7.3 days, or 13 with `QUICK=1`. Each week has one busy hour, and the
host's clock skips the rest. The hour has six pushes with a new 20 MB layer each, 42 cron runs and the hourly backup of
the site's volume. Every fourth week has a preview, and a pod logs 250 kB a second. The first five weeks end with a
restart of the daemons, a power cut, `podman system prune` and `rmi -af`, and clock errors of -10 hours and +30 days.

Every push, schedule and request must succeed, except for requests during the power cut and the prune, and the last
backup must restore. The weekly samples after week 16 are split into halves. A resource leaks if both its lower and its
upper quartile rise by more than the tolerance. Disk use swings as the build cache fills and is deleted.

`ONLY=fleet-year` runs the same year on a 20 GB disk, with one push a week and the fleet beside the site (fleet.py).

Skipped time looks like a suspend, so monotonic timers do not speed up. Podman, restic and containers keep the machine's
time. The backup target is on another disk.
"""
