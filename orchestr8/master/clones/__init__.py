"""Copies of a namespace with its data, and the previews of branches. See docs/development/design/releases.md."""
