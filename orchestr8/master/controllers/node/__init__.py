"""Controllers that follow the health and capacity of nodes."""
