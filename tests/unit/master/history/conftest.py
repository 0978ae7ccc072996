"""Fixtures for the tests in this directory."""

from tests.support.history.fixtures import api

__all__ = ["api"]  # fixtures
