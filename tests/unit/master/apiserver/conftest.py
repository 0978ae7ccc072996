"""The ``api`` fixture for the API server tests."""

from tests.support.apiserver.fixtures import api

__all__ = ["api"]  # fixtures
