"""Benchmarks of volumes."""
