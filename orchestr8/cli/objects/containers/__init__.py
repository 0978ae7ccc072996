"""The commands that read the logs of containers or connect to them."""
