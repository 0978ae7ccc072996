"""Fixtures for the tests in this directory."""

from tests.support.ingress.classic.fixtures import serve
from tests.support.ingress.proxy.fixtures import echoes, proxy

__all__ = ["echoes", "proxy", "serve"]  # fixtures
