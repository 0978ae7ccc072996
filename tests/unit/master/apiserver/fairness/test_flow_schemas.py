"""Tests of FlowSchemas, which select a queue, and PriorityLevelConfigurations, which set its share and length."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.errors import TooManyRequests
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.fairness.classify import classify
from orchestr8.master.apiserver.fairness.queues import FairQueues, PriorityLevel, QueuedRequest, RequestFlow
from orchestr8.master.apiserver.messages import Query, Request
from orchestr8.master.apiserver.routes import resource_target
from tests.support.apiserver.every_kind import path_of
from tests.support.apiserver.fairness.classify import CONFIG_MAPS, ROBOT
from tests.support.apiserver.fairness.queues import ALICE, served
from tests.support.apiserver.local_api import Api

VERA = Identity("vera", ("dev",))
OF_DEV = {"kind": "Group", "group": {"name": "dev"}}
LISTS = {"verbs": ["list"], "apiGroups": [""], "resources": ["configmaps"], "namespaces": ["*"]}
QUEUE = {"type": "Queue", "queuing": {"handSize": 1, "queueLengthLimit": 2}}


async def add_level(api: Api, name: str, shares: int = 20, response: dict[str, Any] = QUEUE) -> None:
    limited = {"type": "Limited", "limited": {"nominalConcurrencyShares": shares, "limitResponse": response}}
    spec = {"type": "Exempt"} if name == "exempt" else limited
    await api.request("POST", path_of("PriorityLevelConfiguration"), {"metadata": {"name": name}, "spec": spec})


async def add_schema(api: Api, level: str, subject: dict[str, Any] = OF_DEV, **spec: Any) -> None:
    paths = {"verbs": ["get"], "nonResourceURLs": ["/openapi/*"]}
    rules = [{"subjects": [subject], "resourceRules": [LISTS], "nonResourceRules": [paths]}]
    spec |= {"priorityLevelConfiguration": {"name": level}, "rules": rules}
    await api.request("POST", path_of("FlowSchema"), {"metadata": {"name": level}, "spec": spec})


def flow_of(api: Api, who: Identity, url: str = CONFIG_MAPS) -> RequestFlow:
    path, _, query = url.partition("?")
    return classify(Request("GET", path, Query.parse(query), identity=who), resource_target(path), api.store.view())


async def test_flow_schema_matches_requests_by_its_rules(api: Api) -> None:
    await add_level(api, "exempt")
    await add_schema(api, "exempt")
    for url in (CONFIG_MAPS, "/openapi/v3"):
        assert flow_of(api, VERA, url).level is PriorityLevel.SYSTEM
    for url in (f"{CONFIG_MAPS}/one", f"{CONFIG_MAPS}?watch=1", "/api/v1/configmaps", "/api/v1/secrets", "/version"):
        assert flow_of(api, VERA, url).level is PriorityLevel.USERS
    assert flow_of(api, ROBOT).level is PriorityLevel.CONTROLLERS


async def test_lowest_precedence_with_an_existing_level_wins_except_for_nodes(api: Api) -> None:
    everybody = {"kind": "User", "user": {"name": "*"}}
    await add_level(api, "exempt")
    await add_schema(api, "exempt", {"kind": "ServiceAccount", "serviceAccount": {"namespace": "default", "name": "*"}})
    await add_schema(api, "slow", everybody, matchingPrecedence=10)
    assert flow_of(api, ROBOT).level is PriorityLevel.SYSTEM
    await add_level(api, "slow")
    assert flow_of(api, ROBOT).level.name == "slow"
    assert flow_of(api, Identity("system:node:w1", ("system:nodes",))).level is PriorityLevel.SYSTEM


async def test_levels_get_cpu_time_in_proportion_to_their_shares(api: Api) -> None:
    await add_level(api, "fast", shares=60)
    await add_schema(api, "fast")
    fast, queues = flow_of(api, VERA), FairQueues()
    for flow in (fast, ALICE) * 20:
        queues.enqueue(QueuedRequest(flow), new=False)
    had = served(queues, {fast: 0.002, ALICE: 0.002}, 400)
    assert had[fast] / had[ALICE] == pytest.approx(3, rel=0.1)


@pytest.mark.parametrize(
    ("response", "method", "waiting"),
    [(QUEUE, "ByUser", 4), (QUEUE, "ByNamespace", 2), ({"type": "Reject"}, "ByUser", 0)],
)
async def test_level_limits_the_queue_length_of_each_flow(
    api: Api, response: dict[str, Any], method: str, waiting: int
) -> None:
    await add_level(api, "short", response=response)
    await add_schema(api, "short", distinguisherMethod={"type": method})
    queues, refused = FairQueues(), 0
    for who in (VERA, Identity("tom", ("dev",))) * 3:
        try:
            queues.enqueue(QueuedRequest(flow_of(api, who)), new=True)
        except TooManyRequests:
            refused += 1
    assert refused == 6 - waiting
