from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.kubernetes.comparison import Kubernetes, ServerPair
from tests.kubernetes.server import Server
from tests.support.apiserver.local_api import Api


@pytest.fixture
def kubernetes(kubernetes_server: Server) -> Iterator[Kubernetes]:
    with closing(Kubernetes(kubernetes_server)) as client:
        yield client


@pytest.fixture
async def both(kubernetes: Kubernetes) -> ServerPair:
    return ServerPair(kubernetes, Api())
