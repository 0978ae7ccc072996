"""Fixtures for the tests in this directory."""

from tests.support.compose.fixtures import directory

__all__ = ["directory"]  # fixtures
