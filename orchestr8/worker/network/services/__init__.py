"""Service routing with nftables, as kube-proxy does it, and the announcement of load balancer addresses."""
