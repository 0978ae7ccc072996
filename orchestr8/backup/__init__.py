"""Backups: one encrypted file with the whole state and the cluster's CA, which each master creates on its own.

restore.py restores a backup into a running cluster, and new_cluster.py restores one when no cluster is left.
"""
