"""Tell people of problems that open and close, by webhook and by mail (docs/guide/notifications.md)."""
