"""Fixtures for the tests in this directory."""

from tests.support.cli.fixtures import api, cli

__all__ = ["api", "cli"]  # fixtures
