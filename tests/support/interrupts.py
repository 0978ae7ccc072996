"""A pytest plugin that ends the run on Ctrl-C, even if a trio nursery has wrapped the interrupt in a group.

Pytest would otherwise report the interrupted test as failed, and continue with the next one.
"""

from __future__ import annotations

from collections.abc import Generator

import pytest


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_call() -> Generator[None, object, object]:
    try:
        return (yield)
    except BaseExceptionGroup as group:
        if group.subgroup(KeyboardInterrupt):
            raise KeyboardInterrupt from group
        raise
