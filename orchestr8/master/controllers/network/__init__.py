"""Controllers of Service addresses, endpoints, load balancers and the pod network."""
