"""The kubelet API, from which Prometheus, metrics-server and other agents read node and pod usage.

Start at paths.py, which has the handler for each path.

Everything is measured on request. Sources: Kubernetes, "Node metrics data", "Kubernetes Metrics Reference" and "Kubelet
authentication/authorization"; cAdvisor, "Monitoring cAdvisor with Prometheus".
"""
