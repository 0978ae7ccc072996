"""The network between the pods of different nodes: direct routes, VXLAN or WireGuard."""
