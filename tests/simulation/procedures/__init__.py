"""Tests of the logic of procedures, such as `deploy`, `drain` and restores.

`simulated_cluster` in `harness.py` runs the real command line against three masters with real Raft, and two workers
with real agents. Containers, images, disks and restic are fakes. Commands take turns with the cluster on its virtual
clock, so the machine's load cannot change a result.

- `every_step` and `killing_leader_at` kill the leader after each write of an operation, and `start` runs a command in
  a second terminal. `tests/simulation/operations/test_kills.py` also kills the client and the worker, for more types
  of operation, on a store without Raft.
- A simulated command must take its time and randomness from `cluster.clock` and `cluster.random_bytes`. Under
  `steady.run`, one seed then determines the whole run.
- Each procedure keeps a test in `tests/cluster/`. Add another only for what needs real Podman, HAProxy, disks or
  databases.
"""
