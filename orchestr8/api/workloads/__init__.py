"""Kinds that create pods, scale them and limit their disruption."""
