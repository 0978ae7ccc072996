"""Scheduled and manual backups of volumes to the cluster's backup target."""
