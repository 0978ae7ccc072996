"""Helpers for reading and writing the replicated state, and for protecting this master's copy on disk."""
