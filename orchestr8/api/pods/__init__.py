"""Pods: models, defaults, validation and derived values."""
