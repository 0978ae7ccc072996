"""Serve the kubelet's API, from which Prometheus, metrics-server and other agents read what a node and its pods use.

| file | question |
|---|---|
| paths.py | what does each path answer: read this first |
| server.py | how does a client reach it on the node's own port, and who may |
| snapshot.py | what is measured for one answer |
| series.py | which series do the three paths for Prometheus have |
| summary.py | what does /stats/summary say |

Everything is measured when somebody asks. Source: Kubernetes, "Node metrics data", "Kubernetes Metrics Reference" and
"Kubelet authentication/authorization"; cAdvisor, "Monitoring cAdvisor with Prometheus".
"""
