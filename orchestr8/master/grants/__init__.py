"""Prepare a namespace for users who may create pods in it, but must not reach the hosts or the owner's logins."""
