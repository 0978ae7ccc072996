"""The master role: the API server, the scheduler, the controllers and worker sessions. Start at main.py."""
