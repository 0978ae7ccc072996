"""Blocking HTTP, watch and WebSocket connections to the API server."""
