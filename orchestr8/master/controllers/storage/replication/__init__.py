"""The masters' part in replicated volumes: which copy may write, and where the copies are."""
