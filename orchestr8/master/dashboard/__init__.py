"""Serve the dashboard: its files (static/), its logins, and the one stream that keeps a browser up to date."""
