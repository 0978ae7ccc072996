"""Aliases for classes that have moved, so that imports written for version 0.1.0 keep working."""

from orchestr8.api.custom.definition import ExternalDocumentation, JSONSchemaProps, ValidationRule

__all__ = ["ExternalDocumentation", "JSONSchemaProps", "ValidationRule"]
