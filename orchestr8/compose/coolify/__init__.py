"""The Compose dialect of Coolify's service templates (docs/reference/compose.md)."""
