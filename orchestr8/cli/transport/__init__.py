"""Blocking HTTP, watch and WebSocket connections to the API server, with their credentials and discovery."""
