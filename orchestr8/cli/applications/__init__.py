"""The commands that build, release, scale and roll back applications."""
