"""Replication of the store between masters. Start at store.py, and see docs/development/design/raft.md."""
