"""Replicated volumes: which copy may write, where the copies are, and the commands that change them."""
