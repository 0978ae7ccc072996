"""Endpoints that act on the hosts of nodes: reboots, role changes, image loading and usage history."""
