"""Going back: one operation returns a scope to a moment, with or without its data. See design/history.md."""
