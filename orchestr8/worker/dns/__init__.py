"""The DNS server on each node, which answers cluster names and forwards all other queries."""
