"""The simulation of a replicated volume.

The replication level runs `arbiter.py` and `steps.py`; the loops around them and DRBD are models. The DRBD model
follows the driver in Linux 6.1: a disk is the set of writes that it holds, so a resync in the wrong direction destroys
data. Its faults are power cuts, worker kills between two commands, cut links, lost quorum, paused hosts, late and lost
reports, half-finished handshakes, failed disks that return stale, wiped hosts, a manual `disconnect`, drains, restores
of the cluster, and hosts that are restored from their own backups. It does not cover volatile disk caches,
unprotecting, or restoring a volume. Runs that end in an excluded case (checks.py, run.py) are counted by reason.
"""
