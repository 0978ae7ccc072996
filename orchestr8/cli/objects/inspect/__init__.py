"""The commands that list, describe and explain objects, and show their history."""
