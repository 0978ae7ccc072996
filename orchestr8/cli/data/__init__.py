"""The commands that back up, restore, copy and move data."""
