"""The agent's node-wide tasks: status, capacity, usage, networking and shutdown."""
