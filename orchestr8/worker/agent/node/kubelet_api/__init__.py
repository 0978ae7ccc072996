"""The kubelet API, from which Prometheus, metrics-server and other agents read node and pod usage.

| file | contents |
|---|---|
| paths.py | the handler for each path (start here) |
| server.py | the HTTPS server on the node's port, and authorisation |
| snapshot.py | the measurements for one response |
| series.py | the series of the three Prometheus endpoints |
| summary.py | /stats/summary |

Everything is measured on request. Sources: Kubernetes, "Node metrics data", "Kubernetes Metrics Reference" and "Kubelet
authentication/authorization"; cAdvisor, "Monitoring cAdvisor with Prometheus".
"""
