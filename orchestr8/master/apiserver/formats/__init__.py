"""Formats other than plain JSON: YAML and protobuf request bodies, and table and metadata-only responses."""
