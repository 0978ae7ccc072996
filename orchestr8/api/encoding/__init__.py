"""Conversion of objects to and from JSON."""
