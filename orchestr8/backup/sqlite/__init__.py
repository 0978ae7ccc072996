"""Finds the SQLite databases in a backup, and checks them in a confined process."""
