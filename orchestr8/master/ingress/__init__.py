"""Ingress and Gateway API, from their objects to a running HAProxy.

classic/ reads Ingresses and gateway/ reads Gateway API objects. Both produce the model in routes/, which proxy/ turns
into an HAProxy configuration and its pods. acme/ obtains certificates for both.
"""
