"""Try a release in a copy of its application. See docs/development/design/releases.md."""
