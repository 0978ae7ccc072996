"""Builds a directory into an image, and distributes images without a registry."""
