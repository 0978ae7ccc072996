"""Manifests as text: parsing YAML and JSON, exporting stored objects and showing differences. Pure."""
