"""Fixtures for the tests in this directory."""

from tests.support.problems.operator import operating

__all__ = ["operating"]  # fixtures
