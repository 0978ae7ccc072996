"""The pod lifecycle on a node. sync.py decides the next steps for a pod, and executor.py runs them."""
