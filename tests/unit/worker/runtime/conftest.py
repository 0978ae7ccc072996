"""Fixtures for the tests in this directory."""

from tests.support.runtime.fixtures import open_runtime, runtime_socket, virtual_clock

__all__ = ["open_runtime", "runtime_socket", "virtual_clock"]  # fixtures
