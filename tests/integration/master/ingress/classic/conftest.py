"""Fixtures for the tests in this directory."""

from tests.support.ingress.classic.fixtures import asking, serve
from tests.support.ingress.proxy.fixtures import echoes, proxy

__all__ = ["asking", "echoes", "proxy", "serve"]  # fixtures
