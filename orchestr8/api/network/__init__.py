"""Services, Ingresses, network policies and load balancer addresses."""
