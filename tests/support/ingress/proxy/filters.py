"""A password hash for tests of basic authentication."""

from __future__ import annotations

SECRET_HASH = "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a"  # bcrypt hash of "secret"
