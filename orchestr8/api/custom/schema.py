"""Re-export classes that have moved, for programs that import them from here as in version 0.1.0."""

from orchestr8.api.custom.definition import ExternalDocumentation, JSONSchemaProps, ValidationRule

__all__ = ["ExternalDocumentation", "JSONSchemaProps", "ValidationRule"]
