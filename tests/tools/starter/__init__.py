"""Build projects with the Dockerfile that `deploy` writes, and request their pages. See docs/development/testing.md."""
