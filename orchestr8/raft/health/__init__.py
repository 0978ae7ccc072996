"""Safeguards and statistics of the store: state comparison, disk space, stale disks and feature levels."""
