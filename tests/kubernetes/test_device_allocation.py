"""Our scheduler beside kube-scheduler: the same slices and claims get the same devices, or the same reason."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
import trio
import yaml

from orchestr8.api import kinds
from orchestr8.api.devices.node_devices import CLAIMS_FEATURE
from orchestr8.api.fields import change
from tests.cluster.api import Api, until
from tests.kubernetes.server import PROGRAM, Server
from tests.unit.master.scheduler.cluster import node
from tests.unit.master.scheduler.devices import (
    Manifest,
    claim,
    claiming_pod,
    device_class,
    exactly,
    resource_slice,
    selectors,
    stored,
)
from tests.unit.master.scheduler.test_loop import scheduler

SPACE, NODE, DRIVER, SHARED = "device-allocation", "with-devices", "cards.CASE.example", "shelves.CASE.example"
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


# Pods, one after the other, each with the devices of its claims.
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


def of_case(case: str, written: list[Manifest]) -> list[Manifest]:
    """Return the objects with drivers of the case's own, so that cases take nothing from each other."""
    return json.loads(json.dumps(written).replace("CASE", case))


def path(written: Manifest) -> str:
    root = "/api/v1" if written["apiVersion"] == "v1" else f"/apis/{written['apiVersion']}"
    space = f"/namespaces/{SPACE}" if "namespace" in written["metadata"] else ""
    return f"{root}{space}/{kinds.by_name(written['kind']).plural}"


@pytest.fixture(scope="module")
def kubernetes(kubernetes_server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    """Kubernetes' API server with the node and its devices, and its scheduler for the pods that name it."""
    api, folder = kubernetes_server.api(), tmp_path_factory.mktemp("scheduler")
    space = {"name": SPACE, "labels": {"resource.kubernetes.io/admin-access": "true"}}
    api.request("POST", "/api/v1/namespaces", {"metadata": space})
    api.request("POST", f"/api/v1/namespaces/{SPACE}/serviceaccounts", {"metadata": {"name": "default"}})
    its_node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE, "labels": {"rack": "one"}}}
    made = [{**its_node, "status": {"capacity": {"pods": "100"}}}]
    for case in CASES:  # before the scheduler starts, which then knows all of them
        made += of_case(case, CLUSTER) + [each for _, claims in objects(case) for each in claims]
    for each in made:
        api.request("POST", path(each), each, timeout_seconds=30)
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": str(kubernetes_server.kubeconfig)},
        "leaderElection": {"leaderElect": False},
        "profiles": [{"schedulerName": SPACE}],
    }
    (folder / "config.yaml").write_text(yaml.safe_dump(config))
    program = [str(PROGRAM.with_name("kube-scheduler")), "--secure-port=0", f"--config={folder}/config.yaml"]
    with (
        (folder / "log").open("wb") as log,
        subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *program], stdout=log, stderr=log) as process,
    ):
        try:
            yield api
        finally:
            process.kill()
    for each in made:
        if "namespace" not in each["metadata"]:
            api.request("DELETE", f"{path(each)}/{each['metadata']['name']}", timeout_seconds=30)


def outcome(get: Callable[[Manifest], Manifest], pod: Manifest, claims: list[Manifest]) -> Any:
    """Return what the scheduler has written into the claims, or its reason without the counts of nodes, or None."""
    now = get(pod)
    if now["spec"].get("nodeName"):
        return [
            {
                "finalizers": each["metadata"]["finalizers"],
                "allocation": {"devices": {}, **each["status"]["allocation"]},
                "users": [
                    {**user, "uid": user["uid"] == now["metadata"]["uid"]} for user in each["status"]["reservedFor"]
                ],
            }
            for each in map(get, claims)
        ]
    message = next((each["message"] for each in now["status"].get("conditions", ())), None)
    return (
        message
        and re.split(
            r"\.(?: |$)", re.sub(r'^0/1 nodes are available: (1 )?|^running "\w+" filter plugin: ', "", message)
        )[0]
    )


def objects(case: str, **spec: Any) -> Iterator[tuple[Manifest, list[Manifest]]]:
    for number, of_pod in enumerate(CASES[case]):
        claims = [claim(f"{case}-{number}-{index}", namespace=SPACE, **each) for index, each in enumerate(of_pod)]
        claims = of_case(case, claims)
        names = (each["metadata"]["name"] for each in claims)
        yield claiming_pod(f"{case}-{number}", *names, namespace=SPACE, **spec), claims


def theirs(api: Api, case: str) -> list[Any]:
    def get(written: Manifest) -> Manifest:
        return api.get(f"{path(written)}/{written['metadata']['name']}")

    outcomes = []
    for pod, claims in objects(case, schedulerName=SPACE, tolerations=[{"operator": "Exists"}]):
        api.request("POST", path(pod), pod, timeout_seconds=30)
        outcomes.append(until("it decides", partial(outcome, get, pod, claims), holds=bool, seconds=60))
    return outcomes


async def ours(case: str) -> list[Any]:
    its_node = node(NODE, labels={"rack": "one"})
    its_node = change(its_node, status=change(its_node.status, declared_features=(CLAIMS_FEATURE,)))
    async with scheduler(its_node, *map(stored, of_case(case, CLUSTER))) as store:

        def get(written: Manifest) -> Manifest:
            found = store.view().stored(written["kind"], SPACE, written["metadata"]["name"])
            assert found is not None
            return json.loads(found.json)

        outcomes = []
        for pod, claims in objects(case):
            store.put(*map(stored, claims), stored(pod))
            await trio.sleep(1)
            outcomes.append(outcome(get, pod, claims))
    return outcomes


@pytest.mark.parametrize("case", CASES)
async def test_claims_get_what_kube_scheduler_gives_them(
    kubernetes: Api, case: str, autojump_clock: trio.abc.Clock
) -> None:
    assert await ours(case) == theirs(kubernetes, case)
