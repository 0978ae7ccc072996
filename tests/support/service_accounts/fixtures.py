"""Fixtures for the service account tests."""

from __future__ import annotations

import pytest

from tests.support.apiserver.local_api import Api


@pytest.fixture
async def api() -> Api:
    return Api()
