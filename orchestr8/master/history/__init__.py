"""Remember what changed, who did it and what happened then, and bring earlier versions back.

Every master derives the same entries from its own log and keeps them beside the store
(docs/development/design/history.md).
"""
