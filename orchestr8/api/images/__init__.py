"""Image name parsing, and images that are loaded from files."""
