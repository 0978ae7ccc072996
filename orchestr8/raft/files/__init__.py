"""The Raft log on disk: the journal, snapshots, their encryption and crash recovery."""
