"""Fixtures for the history tests."""

from __future__ import annotations

import pytest

from tests.support.history.cluster import HistoryApi


@pytest.fixture
async def api():
    return HistoryApi()
