"""API aggregation: groups that other servers, such as metrics-server and KEDA, add with an APIService.

Start reading at handler.py. Source: Kubernetes, "Kubernetes API Aggregation Layer" and "Configure the Aggregation
Layer".
"""
