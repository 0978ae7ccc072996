"""The backup endpoints of the API. orchestr8/backup/ creates and restores the backups."""
