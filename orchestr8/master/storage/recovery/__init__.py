"""Recovery to a point in time: archiving the WAL, and choosing what to restore. See design/backups.md."""
