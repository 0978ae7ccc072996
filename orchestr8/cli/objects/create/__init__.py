"""The `create` command, with one module for each group of kinds."""
