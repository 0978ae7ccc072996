"""Pulling, loading and garbage collection of container images."""
