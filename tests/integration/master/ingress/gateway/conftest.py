"""Fixtures for the tests in this directory."""

from tests.support.ingress.gateway.fixtures import echoes, lab, shared_lab

__all__ = ["echoes", "lab", "shared_lab"]  # fixtures
