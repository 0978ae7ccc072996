"""The health of each claim's data and backups, shared by the status, `why`, metrics and what-if."""
