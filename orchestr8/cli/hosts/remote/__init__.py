"""Cluster management over SSH, for `orchestr8 cluster`."""
