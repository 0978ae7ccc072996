"""Fixtures for the tests in this directory."""

from tests.support.service_accounts.fixtures import api

__all__ = ["api"]  # fixtures
