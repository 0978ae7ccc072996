"""Nodes, priorities, quotas and cluster-wide settings."""
