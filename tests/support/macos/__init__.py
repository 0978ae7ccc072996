"""Imitates macOS in the Python programs that have these variables. On a Mac, nothing changes."""

from pathlib import Path

AS_ON_MACOS = {"PYTHONPATH": str(Path(__file__).parent)}
