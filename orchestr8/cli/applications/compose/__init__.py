"""The `compose` command, and the release of a Compose project."""
