"""The node's pod network: addresses, links, the overlay, Services and network policies."""
