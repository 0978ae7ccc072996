"""The first migration. The image adds one more for each version."""
