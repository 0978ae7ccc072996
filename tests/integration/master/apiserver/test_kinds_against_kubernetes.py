"""Tests that compare our API with kube-apiserver for the CSI, device, IP address and flow control kinds."""

from __future__ import annotations

import http.client
import json
from typing import Any
from urllib.parse import urlsplit

import pytest

from orchestr8.client import access
from tests.kubernetes.server import Server
from tests.support.api.valid_objects import DRIVER
from tests.support.apiserver.every_kind import example, path_of
from tests.support.apiserver.local_api import Api

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
CHANGING = ("Age", "Created At", "MissingPL")  # columns that change over time or are set by a controller
MEDIA_TYPES = {"POST": "application/json", "PATCH": "application/merge-patch+json"}
RULE, REQUEST, DEVICE = "spec.rules.0", "spec.devices.requests.0", "spec.devices.0"
QUEUING = "spec.limited.limitResponse.queuing"
# For each kind, (path, value) changes to its valid example. kube-apiserver decides which results are invalid.
CHANGES: dict[str, list[tuple[str, Any]]] = {
    "CSIDriver": [
        ("spec", {}),
        ("metadata.name", "Driver.Example.com"),
        ("metadata.name", "a" * 64),
        ("spec.attachRequired", False),
        ("spec.fsGroupPolicy", "Sometimes"),
        ("spec.volumeLifecycleModes", ["Ephemeral", "Persistent"]),
        ("spec.volumeLifecycleModes", ["Brief"]),
        ("spec.tokenRequests", [{"audience": ""}, {"audience": ""}]),
        ("spec.tokenRequests.0.expirationSeconds", 599),
    ],
    "CSINode": [
        ("spec.drivers.0.name", "a_b"),
        ("spec.drivers.0.nodeID", ""),
        ("spec.drivers.0.nodeID", "a" * 257),
        ("spec.drivers.0.topologyKeys", ["a", "a"]),
        ("spec.drivers.0.allocatable", {"count": -1}),
    ],
    "CSIStorageCapacity": [("storageClassName", ""), ("storageClassName", "b"), ("capacity", "-1"), ("capacity", 1024)],
    "VolumeAttachment": [("spec.attacher", ""), ("spec.nodeName", "A"), ("spec.nodeName", "w2"), ("spec.source", {})],
    "VolumeAttributesClass": [("driverName", ""), ("parameters", {}), ("parameters", {"": "a"}), ("parameters.a", "")],
    "IPAddress": [
        ("metadata.name", "2001:db8::1"),
        ("metadata.name", "2001:db8:0::1"),
        ("metadata.name", "host"),
        ("spec", {}),
        ("spec.parentRef.name", "a/b"),
        ("spec.parentRef.resource", ""),
        ("spec.parentRef.name", "b"),
    ],
    "ServiceCIDR": [
        ("spec.cidrs", []),
        ("spec.cidrs", ["192.0.2.0/24", "2001:db8::/64"]),
        ("spec.cidrs", ["192.0.2.0/24", "198.51.100.0/24"]),
        ("spec.cidrs", ["192.0.2.1/24"]),
        ("spec.cidrs", ["192.0.2.1"]),
        ("spec.cidrs", ["198.51.100.0/24"]),
    ],
    "FlowSchema": [
        ("spec.matchingPrecedence", 0),
        ("spec.matchingPrecedence", 1),
        ("spec.matchingPrecedence", 10_001),
        ("spec.distinguisherMethod.type", "ByMood"),
        ("spec.priorityLevelConfiguration.name", ""),
        ("spec.rules", []),
        (f"{RULE}.subjects", []),
        (f"{RULE}.subjects.0.kind", "Group"),
        (f"{RULE}.subjects.0", {"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": "a"}}),
        (f"{RULE}.subjects.0", {"kind": "ServiceAccount", "serviceAccount": {"name": "a", "namespace": "*"}}),
        (f"{RULE}.resourceRules.0.verbs", ["*", "get"]),
        (f"{RULE}.resourceRules.0.verbs", ["post"]),
        (f"{RULE}.resourceRules.0.namespaces", []),
        (f"{RULE}.nonResourceRules.0.verbs", ["post"]),
        (f"{RULE}.nonResourceRules.0.nonResourceURLs", ["/health*"]),
        (f"{RULE}.nonResourceRules.0.nonResourceURLs", ["/"]),
    ],
    "PriorityLevelConfiguration": [
        ("spec", {"type": "Exempt"}),
        ("spec", {"type": "Limited"}),
        ("spec.limited.nominalConcurrencyShares", 0),
        ("spec.limited.lendablePercent", 101),
        ("spec.limited.limitResponse", {"type": "Reject"}),
        ("spec.limited.limitResponse", {"type": "Queue"}),
        ("spec.limited.limitResponse.type", "Reject"),
        (f"{QUEUING}.queues", 4),
        (f"{QUEUING}.queueLengthLimit", -1),
    ],
    "DeviceClass": [
        ("spec", {}),
        ("spec.selectors.0", {}),
        ("spec.selectors.0.cel.expression", "1"),
        ("spec.selectors.0.cel.expression", "node.name == 'a'"),
        ("spec.selectors.0.cel.expression", "device.capacity['a.b'].memory.compareTo(quantity('1Gi')) >= 0"),
        ("spec.selectors.0.cel.expression", "cel.bind(a, device.attributes['a.b'], a.model == 'x')"),
        ("spec.config", [{"opaque": {"driver": DRIVER, "parameters": [1]}}]),
        ("spec.config", [{"opaque": {"driver": DRIVER}}]),
    ],
    "ResourceClaim": [
        (f"{REQUEST}.name", "b"),
        (REQUEST, {"name": "a"}),
        (REQUEST, {"name": "a", "firstAvailable": [{"name": "b", "deviceClassName": "gpu", "count": 2}]}),
        (f"{REQUEST}.exactly", {"deviceClassName": "gpu", "allocationMode": "All"}),
        (f"{REQUEST}.exactly", {"deviceClassName": "gpu", "allocationMode": "All", "count": 1}),
        (f"{REQUEST}.exactly.count", -1),
        (f"{REQUEST}.exactly.deviceClassName", ""),
        (f"{REQUEST}.exactly.adminAccess", True),
        ("spec.devices.constraints.0.matchAttribute", "model"),
    ],
    "ResourceClaimTemplate": [("spec.metadata.labels.a", "c d"), ("spec.metadata.labels.a", "c")],
    "ResourceSlice": [
        ("spec.nodeName", None),
        ("spec.nodeName", "w2"),
        ("spec.allNodes", True),
        ("spec.pool.name", "a/b"),
        ("spec.pool.resourceSliceCount", 0),
        ("spec.devices", [{"name": "a"}, {"name": "a"}]),
        ("spec.devices", [{"name": f"a{number}"} for number in range(129)]),
        (f"{DEVICE}.attributes.slot", {}),
        (f"{DEVICE}.attributes.slot", {"bool": False}),
        (f"{DEVICE}.attributes.slot", {"string": ""}),
        (f"{DEVICE}.attributes.slot", {"version": "1.2"}),
        (f"{DEVICE}.attributes.slot", {"version": "1.2.3-rc.1"}),
        (f"{DEVICE}.attributes.a-b", {"int": 1}),
    ],
}


def ask(server: Server, method: str, path: str, body: Any = None, accept: str = "application/json") -> tuple[int, Any]:
    place, context = urlsplit(server.url), access.ssl_context(access.load([server.kubeconfig]))
    connection = http.client.HTTPSConnection(place.hostname or "", place.port, timeout=30, context=context)
    try:
        headers = {"Content-Type": MEDIA_TYPES.get(method, "application/json"), "Accept": accept}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())
    finally:
        connection.close()


def with_value(obj: dict[str, Any], path: str, value: Any) -> dict[str, Any]:
    whole: dict[str, Any] = json.loads(json.dumps(obj))
    *steps, last = (int(step) if step.isdigit() else step for step in path.split("."))
    place: Any = whole
    for step in steps:
        place = place[step]
    place[last] = value
    return whole


def outcome(status: int, answer: dict[str, Any]) -> tuple[int, Any]:
    """Return the status code and, for an accepted object, its generation and all fields outside the metadata."""
    content = {key: value for key, value in answer.items() if key != "metadata"}
    return status, content | {"generation": answer["metadata"].get("generation")} if status < 300 else None


def shown(table: dict[str, Any]) -> list[tuple[str, str, Any]]:
    # kube-apiserver may send more cells
    cells = zip(table["columnDefinitions"], table["rows"][0]["cells"], strict=False)
    return [(each["name"], each["type"], "" if each["name"] in CHANGING else cell) for each, cell in cells]


@pytest.mark.parametrize("kind", CHANGES)
async def test_validation_defaults_and_tables_match_kubernetes(api: Api, kubernetes_server: Server, kind: str) -> None:
    good, path = example(kind), path_of(kind)
    one = f"{path}/{good['metadata']['name']}"
    differences = []

    async def compare(method: str, url: str, body: dict[str, Any], what: Any) -> None:
        ours, theirs = (
            await api.call(method, url, body, content_type=MEDIA_TYPES[method]),
            ask(kubernetes_server, method, url, body),
        )
        # For an update, compare only the status code: a Kubernetes controller may have written the status.
        if ours.status != theirs[0] or (method == "POST" and outcome(ours.status, ours.value) != outcome(*theirs)):
            differences.append(f"{method} {what}:\n  ours {ours.value}\n  theirs {theirs[1]}")

    for change in CHANGES[kind]:
        await compare("POST", f"{path}?dryRun=All", with_value(good, *change), change)
    await compare("POST", path, good, "the valid one")
    try:
        assert shown(await api.request("GET", one, accept=TABLE)) == shown(
            ask(kubernetes_server, "GET", one, None, TABLE)[1]
        )
        for change in CHANGES[kind]:
            await compare("PATCH", f"{one}?dryRun=All", with_value(good, *change), change)
    finally:
        ask(kubernetes_server, "DELETE", one)
    assert not differences, "\n".join(differences)
