"""Decide which namespace owns each host name, and which other namespaces may use it. Pure.

claims.py reads the hosts and paths that an object names. approvals.py notes on an object where its writer had
permission. records.py stores the owners. ownership.py combines them, for the proxies, certificates and admission.
"""
