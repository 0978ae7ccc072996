"""Obtain certificates for Ingresses and Gateways through ACME. The leader does this for all nodes."""
