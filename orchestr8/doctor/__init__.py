"""Check hosts and the ways between them, for `orchestr8 doctor`, and before a host is installed, joined or upgraded.

facts.py reads a host, ports.py probes others, and exchange.py carries the results to the master that has asked.
host_checks.py, pairs.py and report.py judge them, and are pure.
"""
