"""The Kubernetes API server of a master.

Start at handler.py, which has the steps of handling a request.
"""
