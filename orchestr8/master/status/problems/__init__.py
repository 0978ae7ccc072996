"""Detect problems in the cluster. orchestr8/problems.py defines the Problem type. Pure."""
