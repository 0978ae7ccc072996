"""The old versions in an S3 backup target: locking them, removing them, and returning to them.

All but ``history`` block, and load the minio library, so daemons import them on first use.
"""
