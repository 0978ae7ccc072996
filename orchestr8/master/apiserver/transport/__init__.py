"""The API server's transport: TLS, HTTP/1.1 and WebSockets, with per-client resource limits."""
