"""HTTP clients, and the HTTP proxy that connections to hosts outside the cluster go through."""
