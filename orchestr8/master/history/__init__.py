"""Record what changed, who changed it and what happened next, and restore earlier versions.

Every master derives the same entries from its own log and keeps them outside the store. See
docs/development/design/history.md.
"""
