"""Check hosts and the network between them, for `orchestr8 doctor` and before an install, join or upgrade.

facts.py inspects a host, ports.py probes other hosts, and exchange.py returns the results to the requesting master.
host_checks.py, pairs.py and report.py evaluate the results, and are pure.
"""
