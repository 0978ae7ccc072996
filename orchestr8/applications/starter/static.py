"""Serve files with nginx."""

from __future__ import annotations

from collections.abc import Iterator


def static_lines(source: str, fallback: str) -> Iterator[str]:
    yield "FROM nginxinc/nginx-unprivileged:stable-alpine\nCOPY <<'EOF' /etc/nginx/conf.d/default.conf"
    yield f"server {{\n  listen 8080;\n  root /site;\n  absolute_redirect off;\n  try_files $uri $uri/ {fallback};"
    yield "  location ~ /\\.(?!well-known/) { return 404; }\n}\nEOF"
    yield f"COPY --chown=101 {source} /site\nUSER 101\nEXPOSE 8080"
