"""Deterministic simulations: the real code on a virtual clock, with the network and disks in memory.

The faults include crashes with torn writes, one-way and two-way partitions, slow, full and failing disks, membership
changes and wrong clocks. Replicas also get lost, duplicated and reordered messages. A majority never loses its data at
once, because no protocol survives that. Stores and real masters can also be killed, stopped or given ENOSPC at the
named points in `orchestr8/raft/faultpoints.py`.

The system tests run 200 replica, 40 store, 6 cluster and 200 replication seeds (`O8_SEEDS`, `O8_STORE_SEEDS`,
`O8_CLUSTER_SEEDS`, `O8_REPLICATION_SEEDS`). `QUICK=1` runs only 60 replica, 16 store and 2 cluster seeds.
"""
