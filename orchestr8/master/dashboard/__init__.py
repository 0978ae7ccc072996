"""Serve the dashboard: its static files (orchestr8/dashboard/), its logins and its live update stream."""
