"""Tests of real masters under faults.

The tests run three real masters, each on its own ext4 image. Eight clients write, three watch and three read while a
test injects a fault. The fault starts once every client has had several writes acknowledged. The test must show that
the fault took effect, and that clients tried to write during it. Afterwards, these properties must hold:

- Every acknowledged write is stored at its revision. Rejected writes are absent, and the others appear at most once.
- Each key is linearizable, and every watcher saw every write once and in order.
- No term had two leaders, all masters hold the same state, and the number of leader changes is bounded.
- The worker stayed Ready.

The faults are a killed or frozen leader, partitions, packet loss, full or slow disks, failed fsyncs, clock steps,
power loss, lost masters and mixed versions. `python -m tests.cluster.faults --report FILE` writes the measured gaps as
JSON.
"""
