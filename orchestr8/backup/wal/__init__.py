"""The archive of PostgreSQL's write-ahead log (WAL). See design/backups.md."""
