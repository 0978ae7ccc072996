"""Builds images on this node."""
