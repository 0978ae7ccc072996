"""Copies of replicated volumes: DRBD 8.4 between a ``disk`` volume's space and its file system."""
