"""Cluster health: what `orchestr8 status` and `orchestr8 doctor` report."""
