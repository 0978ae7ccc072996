"""Fixtures for the tests in this directory."""

from tests.support.ingress.proxy.fixtures import echoes, proxy

__all__ = ["echoes", "proxy"]  # fixtures
