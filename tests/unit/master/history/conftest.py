import pytest

from tests.unit.master.history.cluster import HistoryApi


@pytest.fixture
async def api():
    return HistoryApi()
