"""Tests of how requests are assigned to priority levels, and of the per-user stream limit."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.fairness.classify import classify
from orchestr8.master.apiserver.fairness.queues import PriorityLevel
from orchestr8.master.apiserver.messages import ClientCertificate, Query, Request, Response, StreamResponse
from orchestr8.master.apiserver.routes import resource_target
from tests.support.apiserver.fairness.classify import CONFIG_MAPS, ROBOT
from tests.support.apiserver.fakes import state_with
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS


@pytest.mark.parametrize(
    ("who", "asked", "lane"),
    [
        (Identity("vera"), f"GET {CONFIG_MAPS}/c0", PriorityLevel.USERS),
        (Identity("vera"), f"GET {CONFIG_MAPS}", PriorityLevel.BULK),
        (Identity("vera"), "GET /api/v1/configmaps", PriorityLevel.BULK),
        (Identity("vera"), f"DELETE {CONFIG_MAPS}", PriorityLevel.BULK),
        (Identity("vera"), f"GET {CONFIG_MAPS}?limit=2", PriorityLevel.USERS),
        (Identity("vera"), f"GET {CONFIG_MAPS}?limit=0", PriorityLevel.BULK),
        (Identity("vera"), f"GET {CONFIG_MAPS}?watch=1", PriorityLevel.USERS),
        (Identity("vera"), "GET /api/v1/namespaces/other/configmaps", PriorityLevel.USERS),
        (Identity("vera"), "GET /version", PriorityLevel.USERS),
        (Identity("vera"), "GET /orchestr8/v1/backups/b/file", PriorityLevel.BULK),
        (ROBOT, f"POST {CONFIG_MAPS}", PriorityLevel.CONTROLLERS),
        (ROBOT, f"GET {CONFIG_MAPS}", PriorityLevel.BULK),
        (Identity("system:node:w1", ("system:nodes",)), f"GET {CONFIG_MAPS}", PriorityLevel.SYSTEM),
        (Identity("system:master:m1", ("system:masters-internal",)), "GET /version", PriorityLevel.SYSTEM),
        (Identity("kubernetes-admin", ("system:masters",)), f"GET {CONFIG_MAPS}/c0", PriorityLevel.USERS),
    ],
)
def test_identity_and_request_determine_the_priority_level(
    who: Identity, asked: str, lane: PriorityLevel, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_LONG_LIST_OBJECTS", 2)
    state = state_with(*(ConfigMap(metadata=ObjectMeta(name=f"c{index}", namespace="default")) for index in range(3)))
    method, _, rest = asked.partition(" ")
    path, _, query = rest.partition("?")
    request = Request(method, path, Query.parse(query), identity=who)
    place = classify(request, resource_target(path), state.view())
    assert (place.level, place.user) == (lane, who.user)


async def test_user_over_the_stream_limit_gets_429_when_streams_are_scarce(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_STREAMS_PER_USER", 1)
    monkeypatch.setattr(limits, "HTTP_STREAMS_FREE", 3)

    async def received(data: bytes) -> None:
        pass

    async def watch(user: str) -> int:
        answer = await api.ask("GET", f"{PODS}?watch=1", who=ClientCertificate(user, ("system:masters",)))
        if isinstance(answer, StreamResponse):
            nursery.start_soon(answer.run, received)
            await trio.testing.wait_all_tasks_blocked()
            return 200
        assert isinstance(answer, Response)
        assert ("retry-after", "1") in answer.headers
        return answer.status

    async with trio.open_nursery() as nursery:
        assert [await watch("vera") for _ in range(4)] == [200, 200, 200, 429]
        assert [await watch("tom") for _ in range(2)] == [200, 429]
        nursery.cancel_scope.cancel()
    async with trio.open_nursery() as nursery:
        assert await watch("vera") == 200, "those that have ended do not count"
        nursery.cancel_scope.cancel()
