"""Fixtures for the tests in this directory."""

from tests.support.compose.fixtures import folder

__all__ = ["folder"]  # fixtures
