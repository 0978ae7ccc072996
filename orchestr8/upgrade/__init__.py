"""Upgrade one host: its roles take the file and the requests (inbox.py), and root switches the version (switch.py)."""
