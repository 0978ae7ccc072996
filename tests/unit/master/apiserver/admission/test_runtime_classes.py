"""Tests of RuntimeClass admission: the fields that a pod inherits, and the pods that are rejected."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod
from tests.support.apiserver.unsupported import HARDENED

CLASSES = "/apis/node.k8s.io/v1/runtimeclasses"
ON_SSD = {"key": "disk", "operator": "Exists"}


async def _with_classes(api: Api) -> None:
    rich = {
        "handler": "test-handler",
        "overhead": {"podFixed": {"cpu": "10m"}},
        "scheduling": {"nodeSelector": {"disk": "ssd"}, "tolerations": [ON_SSD]},
    }
    for name, fields in {"rich": rich, "plain": {"handler": "runc"}, "kata": {"handler": "kata"}}.items():
        body = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": name}, **fields}
        await api.request("POST", CLASSES, body)


@pytest.mark.conformance("RuntimeClass Overhead field must be respected.")
async def test_pod_gets_overhead_and_scheduling_from_its_class(api: Api) -> None:
    await _with_classes(api)
    made = await api.request("POST", PODS, pod(runtimeClassName="rich", nodeSelector={"zone": "a"}))
    assert made["spec"]["overhead"] == {"cpu": "10m"}
    assert made["spec"]["nodeSelector"] == {"disk": "ssd", "zone": "a"}
    assert ON_SSD in made["spec"]["tolerations"]


@pytest.mark.conformance("Pod with the non-existing RuntimeClass is rejected.")
@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"runtimeClassName": "none"}, 'RuntimeClass "none" not found'),
        ({"runtimeClassName": "rich", "overhead": {"cpu": "1"}}, "Overhead doesn't match"),
        ({"runtimeClassName": "plain", "overhead": {"cpu": "1"}}, "Overhead doesn't match"),
        ({"overhead": {"cpu": "1"}}, "Overhead set without"),
        ({"runtimeClassName": "rich", "nodeSelector": {"disk": "hdd"}}, "nodeSelector[disk] = ssd"),
    ],
)
async def test_missing_or_conflicting_class_is_rejected_with_a_reason(api: Api, spec: dict[str, Any], why: str) -> None:
    await _with_classes(api)
    answer = await api.call("POST", PODS, pod(**spec))
    assert answer.status == 403 and why in answer.value["message"]


@pytest.mark.conformance(
    "Can schedule a pod requesting existing RuntimeClass.", "Pod with the deleted RuntimeClass is rejected."
)
async def test_class_is_usable_until_it_is_deleted(api: Api) -> None:
    await _with_classes(api)
    made = await api.request("POST", PODS, pod(runtimeClassName="kata"))
    assert "overhead" not in made["spec"]
    await api.request("DELETE", f"{CLASSES}/kata")
    refused = await api.call("POST", PODS, pod("q", runtimeClassName="kata"))
    assert refused.status == 403 and 'RuntimeClass "kata" not found' in refused.value["message"]


async def test_hardened_defaults_reject_an_unsupported_runtime(api: Api) -> None:
    await _with_classes(api)
    api.store.put(codec.from_builtins("ClusterSettings", HARDENED))
    refused = await api.call("POST", PODS, pod(runtimeClassName="kata"))
    assert refused.status == 403 and 'no node has the runtime "kata"' in refused.value["message"]
