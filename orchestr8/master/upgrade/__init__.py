"""Rolling upgrades of the cluster: preflight checks, the leader's decisions, and the progress record."""
