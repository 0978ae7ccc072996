import os

import pytest

from orchestr8 import limits
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import config_map
from tests.support.git_server import git_server
from tests.support.sources import Leader, bundled_programs


@pytest.fixture
def repository(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "SOURCE_PAUSE_SECONDS", 0)
    with git_server(tmp_path) as served:
        served.commit({"a.yaml": config_map("a", k="1"), "b.yaml": config_map("b", k="1")}, "Open the shop")
        yield served


@pytest.fixture
async def leader(repository, nursery):
    return await Leader(Api(), repository, nursery).start()


@pytest.fixture
def programs(monkeypatch):
    """Make sources use the release's kubectl and helm."""
    monkeypatch.setenv("PATH", f"{bundled_programs()}:{os.environ['PATH']}")
