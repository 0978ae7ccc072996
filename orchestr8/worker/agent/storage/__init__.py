"""A node's part in the masters' work on persistent volumes: backups, transfers, snapshots, copies and the trash."""
