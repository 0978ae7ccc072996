"""Serve a master's /metrics, using the metric names that Kubernetes dashboards and alert rules expect."""
