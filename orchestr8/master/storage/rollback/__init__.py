"""Snapshots before an image change, and the rollback of a workload together with its data."""
