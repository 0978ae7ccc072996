"""Imports and exports the dump of a database, for the command line and the dashboard."""
