"""Allocate devices to the ResourceClaims of pods. Source: Kubernetes, "Dynamic Resource Allocation".

| file | answers |
|---|---|
| index.py | which claims, classes and devices there are, and which devices are taken |
| selectors.py | whether a device is one that a request asks for |
| allocator.py | which devices of one node fulfil some claims together |
| results.py | what an allocated claim says |
| pod_devices.py | whether a pod's claims allow a node, and what placing it there writes |

A round of the scheduler has at most one pod with claims, as its last: so the index is never behind the round.
"""
