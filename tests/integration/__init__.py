"""Tests of single packages that need another program, root or several seconds. The layout mirrors the source."""
