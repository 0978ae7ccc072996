"""Upgrade the cluster: what is checked first, what the leader does next, and the record of how far it is."""
