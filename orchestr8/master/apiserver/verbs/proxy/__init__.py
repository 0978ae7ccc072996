"""The ``proxy`` subresource of pods, Services and nodes, which forwards HTTP requests.

Start reading at handler.py. Source: Kubernetes, "Access Services Running on Clusters" and the reference of
``connect...Proxy``.
"""
