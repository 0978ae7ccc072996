"""Builds a directory into an image, and the `image` command."""
