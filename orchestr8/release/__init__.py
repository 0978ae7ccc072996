"""Reads, verifies and installs releases: the signed binary, and its unpacked trees on a host."""
