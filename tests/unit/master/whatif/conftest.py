"""Fixtures for the tests in this directory."""

from tests.support.whatif.fixtures import live

__all__ = ["live"]  # fixtures
