"""Fixtures for the tests in this directory."""

from tests.support.apiserver.fixtures import api

__all__ = ["api"]  # fixtures
