"""Off-site backups with restic, for masters and workers."""
