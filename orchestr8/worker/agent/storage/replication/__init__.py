"""A node's part in replicated volumes: it brings each of its copies into line with the masters' record."""
