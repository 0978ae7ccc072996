"""The test suite. docs/development/testing.md describes its tiers."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
