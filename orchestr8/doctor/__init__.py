"""Check hosts, for `orchestr8 doctor`, and before one is installed, joined or upgraded.

facts.py reads a host, and host_checks.py, which is pure, judges it.
"""
