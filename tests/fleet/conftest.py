"""The fleet shares the fixtures and the failure reports of the cluster tests, and can run with fewer applications."""

import pytest

from tests.cluster.conftest import pytest_runtest_makereport, session_lab_of
from tests.fleet.applications import choose_applications
from tests.fleet.fleet import NotChosen

__all__ = ["pytest_runtest_makereport", "session_lab_of"]


def pytest_addoption(parser):
    parser.addoption("--applications", type=choose_applications, metavar="NAME,...", help="run a part of the fleet")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Omit a test that needs another application, but only if the user has chosen them."""
    try:
        return (yield)
    except NotChosen as error:
        if item.config.getoption("--applications", None):
            pytest.skip(str(error))
        raise
