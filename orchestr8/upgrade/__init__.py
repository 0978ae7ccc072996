"""Upgrades one host. Its roles receive the release and requests (inbox.py); root switches versions (switch.py)."""
