"""Compare device allocation with kube-scheduler's: the same claims must get the same devices or failure reason."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
import trio

from tests.cluster.api import Api
from tests.kubernetes.scheduler import NODE, Get, for_case, kube_scheduler, ours, reason, theirs
from tests.kubernetes.server import Server
from tests.support.scheduler.devices import (
    Manifest,
    claim,
    claiming_pod,
    device_class,
    exactly,
    resource_slice,
    selectors,
)

SPACE, DRIVER, SHARED = "device-allocation", "cards.CASE.example", "shelves.CASE.example"
RACK = {"key": "rack", "operator": "In", "values": ["one"]}
OWN = f'device.attributes["{DRIVER}"]'
BIG, SMALL = f'{OWN}.model == "big"', f'{OWN}.model == "small"'
SAME_BUS = [{"matchAttribute": f"{DRIVER}/bus"}]


def card(name: str, model: str, bus: int, memory: str, version: str, **more: Any) -> Manifest:
    attributes = {"model": {"string": model}, "bus": {"int": bus}, "firmware": {"version": version}, **more}
    return {"name": name, "attributes": attributes, "capacity": {"memory": {"value": memory}}}


def setting(value: int) -> Manifest:
    return {"opaque": {"driver": DRIVER, "parameters": {"speed": value}}}


def first_available(*ways: tuple[str, str, int]) -> Manifest:
    listed = [
        {"name": name, "deviceClassName": DRIVER, "selectors": selectors(expression), "count": count}
        for name, expression, count in ways
    ]
    return {"name": "r", "firstAvailable": listed}


CARDS = [
    card("c0", "small", 0, "4Gi", "1.2.0"),
    card("c1", "big", 1, "16Gi", "1.10.0", **{"other.example.com/fast": {"bool": True}}),
    card("c2", "small", 1, "4Gi", "2.0.0-rc.1"),
    card("c3", "big", 2, "80Gi", "2.0.0"),
]
CLUSTER = [
    device_class(DRIVER),
    device_class(SHARED, config=[setting(1)]),
    resource_slice(DRIVER, DRIVER, CARDS, nodeName=NODE),
    resource_slice(
        SHARED, SHARED, [{"name": "s0"}], nodeSelector={"nodeSelectorTerms": [{"matchExpressions": [RACK]}]}
    ),
]


def asks(*requests: Manifest, **devices: Any) -> list[list[Manifest]]:
    return [[{"requests": list(requests), **devices}]]


def cards(*expressions: str, **fields: Any) -> list[list[Manifest]]:
    return asks(exactly("r", DRIVER, *expressions, **fields))


# For each case, the pods in creation order, each as the device requests of its claims.
CASES: dict[str, list[list[Manifest]]] = {
    "one": cards(),
    "three": cards(count=3),
    "too-many": cards(count=5),
    "none-asked": asks(),
    "all": cards(BIG, allocationMode="All"),
    "all-of-none": cards("false", allocationMode="All"),
    "all-when-one-is-taken": cards(BIG) + cards(BIG, allocationMode="All"),
    "until-none-is-left": cards(BIG) * 3,
    "capacity": cards(f'device.capacity["{DRIVER}"].memory.compareTo(quantity("20Gi")) >= 0'),
    "version": cards(f'{OWN}.firmware.isGreaterThan(semver("1.9.0"))', allocationMode="All"),
    "other-domain": cards('device.attributes["other.example.com"].?fast.orValue(false)'),
    "bind": cards(f"cel.bind(own, {OWN}, has(own.bus) && own.bus > 1)"),
    "missing-attribute": cards(f"{OWN}.colour == 'red'"),
    "missing-class": asks(exactly("r", "missing.example.com")),
    "goes-back": asks(exactly("any", DRIVER, count=2), exactly("small", DRIVER, SMALL, count=2)),
    "two-claims-go-back": [[*cards()[0], *cards(SMALL, count=2)[0]]],
    "same-bus": asks(exactly("r", DRIVER, count=2), constraints=SAME_BUS),
    "no-same-bus": asks(exactly("r", DRIVER, BIG, count=2), constraints=SAME_BUS),
    "same-bus-of-some": asks(
        exactly("a", DRIVER, SMALL),
        exactly("b", DRIVER),
        exactly("c", DRIVER, BIG),
        constraints=[{**SAME_BUS[0], "requests": ["a", "c"]}],
    ),
    "first-available": asks(first_available(("three", BIG, 3), ("two", SMALL, 2), ("one", BIG, 1))),
    "settings-of-the-chosen": asks(
        first_available(("no", "false", 1), ("yes", "true", 1)),
        config=[{"requests": [name], **setting(speed)} for speed, name in enumerate(("r/no", "r/yes", "r"))],
    ),
    "shared-by-a-rack": asks(exactly("r", SHARED), config=[setting(2)]),
    "shared-and-own": asks(exactly("a", SHARED), exactly("b", DRIVER)),
    "admin-access": cards(count=4) + cards(allocationMode="All", adminAccess=True),
    "after-admin-access": cards(adminAccess=True) + cards(),
}


def pods_and_claims(case: str) -> tuple[list[Manifest], list[Manifest]]:
    pods, claims = [], []
    for number, of_pod in enumerate(CASES[case]):
        own = [claim(f"{case}-{number}-{index}", namespace=SPACE, **each) for index, each in enumerate(of_pod)]
        pods.append(claiming_pod(f"{case}-{number}", *(each["metadata"]["name"] for each in own), namespace=SPACE))
        claims += own
    return pods, claims


def objects(case: str) -> list[Manifest]:
    return for_case(case, [*CLUSTER, *pods_and_claims(case)[1]])


def outcome(get: Get, pod: Manifest) -> Any:
    """Return the allocations in the pod's claims, or the reason why the pod is pending."""
    now = get(pod)
    if not now["spec"].get("nodeName"):
        return reason(now)
    claims = (get(claim(each["resourceClaimName"], namespace=SPACE)) for each in pod["spec"]["resourceClaims"])
    return [
        {
            "finalizers": each["metadata"]["finalizers"],
            "allocation": {"devices": {}, **each["status"]["allocation"]},
            "users": [{**user, "uid": user["uid"] == now["metadata"]["uid"]} for user in each["status"]["reservedFor"]],
        }
        for each in claims
    ]


@pytest.fixture(scope="module")
def scheduler_api(kubernetes_server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    created = [each for case in CASES for each in objects(case)]
    with kube_scheduler(kubernetes_server, tmp_path_factory.mktemp("scheduler"), SPACE, created) as api:
        yield api


@pytest.mark.parametrize("case", CASES)
async def test_allocations_match_kube_scheduler(scheduler_api: Api, case: str, autojump_clock: trio.abc.Clock) -> None:
    pods, _ = pods_and_claims(case)
    assert await ours(objects(case), pods, outcome) == theirs(scheduler_api, pods, outcome)
