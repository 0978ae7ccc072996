"""Try a release in a copy of its namespace. See docs/development/design/releases.md."""
