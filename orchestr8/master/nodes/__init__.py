"""The master's side of worker sessions: registration, heartbeats, assignments and status reports."""
