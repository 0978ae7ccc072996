"""Describe how requests from outside find Services, in one model that Ingress and Gateway API both fill."""
