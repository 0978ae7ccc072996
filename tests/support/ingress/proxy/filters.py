"""Helpers that test_filters.py shares with other tests."""

from __future__ import annotations

SECRET_HASH = "$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a"  # of "secret"
