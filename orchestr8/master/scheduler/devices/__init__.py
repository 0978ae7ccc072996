"""Allocate devices to the ResourceClaims of pods. Source: Kubernetes, "Dynamic Resource Allocation".

pod_devices.py is the entry point: it filters nodes and builds the writes for a placement, using the search in
allocator.py.

A scheduling round includes at most one pod with claims, as its last pod, so the device index is never stale within a
round.
"""
