"""The commands that drain, change and remove nodes, and inspect their network."""
