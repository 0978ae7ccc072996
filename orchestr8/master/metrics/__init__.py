"""Serve a master's /metrics, with the names that Kubernetes' dashboards and alert rules expect
(docs/guide/monitoring.md).
"""
