"""Tests of replicated volumes, with the workers in VMs with Debian's DRBD, and three masters outside them.

A pod appends numbered records to its volume, calls `fsync`, and acknowledges each record to a checker outside the VMs.
A test fails if an acknowledged record is ever missing, or if a replaced pod acknowledges a record that it wrote after
its successor's first write. Most tests end by reading the records from the secondary's backing device as well.

`-k` selects a fault:

- `test_01`: the primary loses power, then the secondary; also with PostgreSQL as the writer
- `test_02`: the link between the copies is cut
- `test_03`: the primary is isolated, and returns after the takeover
- `test_04`: the primary is cut off from the masters only
- `test_05`: the primary's VM is paused for five minutes (`O8_PAUSE_SECONDS`)
- `test_06`: only a stale copy is left, which waits for the current copy or for `volume recover`
- `test_07`: a copy is lost without a quorum; the leader, the workers and the fence handler are killed between steps
- `test_08`: all hosts lose power, and boot in different orders with one missing
- `test_09`: an hour (`O8_LOAD_SECONDS`) of writes at full speed during resyncs, on loop files, with 120 MiB of
  available memory
- `test_10`: dm-flakey fails the disk under each copy on LVM; both hosts' disks are full
- `test_11`: the source of a rebuild loses power; its report that the copies are in sync arrives after a new break
- `test_12`: an older cluster backup is restored after a failover
- `test_delays`: the worker stops, and then the link is cut while the host answers pings; the primary stays off after a
  blackout
- `test_failover`: a database's host loses power while its application, on the other host, has an idle connection
- `test_rewinds`: the secondary, the primary and the only current copy are restored from a backup of their VM; a block
  differs; DRBD's metadata is damaged
- `test_upgrade`: masters and workers of the last release are upgraded under writes; it runs first, and the other tests
  reuse its cluster
- `test_operations`: protect, grow (also automatically), snapshots, rollback, backup, drain, unprotect and delete;
  image pulls, closed ports and a host without DRBD
- `test_planned_work`: planned work under load
- `test_hosts`: a clean reboot with ext4; protecting a `local` claim, a rebuild on a third node, and `uninstall`

To run one of them, use `make vm-images ONLY=replicated` and then `.venv/bin/pytest tests/vm/replicated -k test_03`. As
each test ends, its output and the details of any failure are written to `.tmp/results/replicated/`.
"""
