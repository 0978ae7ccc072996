"""The commands that start, end and recover the replication of a volume."""
