"""Creating, mounting and removing pod volumes on the host."""
