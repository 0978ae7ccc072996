"""Compose a first Dockerfile for a Python, Node.js or static project. Pure. dockerfile.py is the entry point."""
