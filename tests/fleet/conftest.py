"""The fleet shares the fixtures and the failure reports of the cluster tests."""

from tests.cluster.conftest import pytest_runtest_makereport, session_lab_of

__all__ = ["pytest_runtest_makereport", "session_lab_of"]
