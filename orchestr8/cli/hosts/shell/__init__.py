"""Shell integration: tab completion and manual pages."""
