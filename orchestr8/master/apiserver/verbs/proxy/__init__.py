"""Implement the subresource ``proxy`` of pods and Services, which passes any HTTP request to a port of a pod.

| file | question |
|---|---|
| handler.py | how does a request reach the pod, and the response the client: read this first |
| exchange.py | how is the request sent, and the response relayed |
| nodes.py | how is the kubelet's API of a node reached |
| targets.py | which pod and port does the path mean |
| headers.py | which headers are passed on, and how are the pod's addresses rewritten for clients |
| html_links.py | how are links in HTML rewritten |

Source: Kubernetes, "Access Services Running on Clusters" and the reference of ``connect...Proxy``.
"""
