"""Eviction of pods when the node runs low on resources or a pod exceeds its storage limit."""
