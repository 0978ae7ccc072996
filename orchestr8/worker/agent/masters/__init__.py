"""The agent's connection to the masters."""
