"""Tests of the ClusterSettings singleton through the API: it always exists and shows every default."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.cluster.settings import ClusterSettings, defaults, with_defaults, without_defaults
from orchestr8.api.meta import with_metadata
from orchestr8.master.controllers.network import overlay_mode
from orchestr8.store.command import Key
from orchestr8.store.plan import Create
from orchestr8.worker.agent.eviction import manager
from orchestr8.worker.agent.node import shutdown
from orchestr8.worker.agent.pods import container_spec
from orchestr8.worker.agent.pods.runtime_events import LOG_FILES_DEFAULT
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.controllers.cluster import World

SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
ONE = f"{SETTINGS}/cluster"
MERGE = "application/merge-patch+json"


@pytest.fixture
def there(api: Api) -> Api:
    """Create the object as its controller does at startup."""
    world = World()
    (write,) = overlay_mode.decide(world.view, Key("ClusterSettings", "", "cluster"), world.now).writes
    assert isinstance(write, Create)
    api.store.put(with_metadata(write.obj, uid="first"))
    return api


def stored(api: Api) -> ClusterSettings:
    cluster_settings = api.store.view().get(ClusterSettings, "", "cluster")
    assert cluster_settings is not None
    return cluster_settings


async def test_every_field_shows_its_effective_value(there: Api) -> None:
    shown = (await there.request("GET", ONE))["spec"]
    assert shown == defaults() == (await there.request("GET", SETTINGS))["items"][0]["spec"]
    nodes = shown["nodes"]
    assert nodes["containerLogMaxSize"] == container_spec._LOG_FILE
    assert shown["security"]["defaults"] == "kubernetes"
    assert nodes["containerLogMaxFiles"] == LOG_FILES_DEFAULT
    assert nodes["shutdownGracePeriod"] == f"{shutdown.DEFAULT_SECONDS:g}s"
    assert nodes["shutdownGracePeriodCriticalPods"] == f"{shutdown.DEFAULT_CRITICAL_SECONDS:g}s"
    assert nodes["evictionMaxPodGracePeriod"] == manager.DEFAULT_SOFT_GRACE_SECONDS
    assert "mtu" not in shown["network"] and shown["registries"] == []


async def test_kubectl_edits_a_default(there: Api, tmp_path: Path) -> None:
    editor = "/bin/sed -i s/defaults:.kubernetes/defaults:\\ hardened/"
    async with kubectl_for(there, tmp_path) as kubectl:
        await kubectl("edit", "clustersettings", "cluster", editor=editor)
    assert stored(there).spec.security.defaults == "hardened"


async def test_unknown_defaults_and_capabilities_are_rejected_with_valid_values(there: Api) -> None:
    change = {"spec": {"security": {"defaults": "strict", "droppedCapabilities": ["KILL", "SYS_ADMIN"]}}}
    answer = await there.call("PATCH", ONE, change, content_type=MERGE)
    fields = [cause["field"] for cause in answer.value["details"]["causes"]]
    assert fields == ["spec.security.defaults", "spec.security.droppedCapabilities[1]"]
    assert "hardened" in answer.value["message"] and "NET_RAW" in answer.value["message"]


async def test_only_non_default_values_are_stored(there: Api) -> None:
    change = {"spec": {"nodes": {"containerLogMaxFiles": 99, "evictionHard": {"pid.available": "7"}}}}
    shown = await there.request("PATCH", ONE, change, content_type=MERGE)
    assert shown["spec"]["nodes"]["evictionHard"]["memory.available"] == "100Mi"
    assert stored(there).spec.nodes.eviction_hard == {"pid.available": "7"}
    shown["spec"]["nodes"]["containerLogMaxFiles"] = 10
    assert (await there.request("PUT", ONE, shown))["spec"]["nodes"]["containerLogMaxFiles"] == 10
    assert stored(there).spec.nodes.container_log_max_files is None
    assert stored(there).spec.nodes.eviction_hard == {"pid.available": "7"}
    assert (await there.request("GET", ONE))["status"]["network"]["mode"] == "wireguard"


async def test_explicit_pressure_transition_period_is_stored(there: Api) -> None:
    assert "evictionPressureTransitionPeriod" not in (await there.request("GET", ONE))["spec"]["nodes"]
    change = {"spec": {"nodes": {"evictionPressureTransitionPeriod": "5m"}}}
    await there.request("PATCH", ONE, change, content_type=MERGE)
    assert stored(there).spec.nodes.eviction_pressure_transition_period == "5m"


async def test_json_patch_sets_a_field_and_invalid_values_are_reported(there: Api) -> None:
    change: Any = [{"op": "add", "path": "/spec/network/mtu", "value": 1400}]
    assert (await there.request("PATCH", ONE, change, content_type="application/json-patch+json"))["spec"]["network"][
        "mtu"
    ]
    assert stored(there).spec.network.mtu == 1400
    answer = await there.call("PATCH", ONE, {"spec": {"network": {"mtu": 5}}}, content_type=MERGE)
    assert answer.status == 422 and "spec.network.mtu" in answer.value["message"]


async def test_delete_resets_settings_except_immutable_fields(there: Api) -> None:
    ranges = {"podCIDRv6": "fd00:70::/48", "serviceCIDRv6": "fd00:96::/112"}
    wanted = {"network": {**ranges, "mtu": 1400}, "nodes": {"podPidsLimit": 99}}
    before = await there.request("PATCH", ONE, {"spec": wanted}, content_type=MERGE)
    gone = await there.request("DELETE", ONE)
    assert gone["details"]["uid"] == before["metadata"]["uid"]
    after = await there.request("GET", ONE)
    assert after["metadata"]["uid"] not in ("", before["metadata"]["uid"])  # lets clients detect the deletion
    assert after["spec"] == with_defaults({"spec": {"network": ranges}})["spec"]
    assert after["status"]["network"]["mode"] == "wireguard"


async def test_create_succeeds_only_while_settings_are_unmodified(there: Api) -> None:
    body = {"metadata": {"name": "cluster"}, "spec": {"nodes": {"podPidsLimit": 99}}}
    assert (await there.call("POST", SETTINGS, body)).status == 201
    assert stored(there).spec.nodes.pod_pids_limit == 99
    assert (await there.call("POST", SETTINGS, body)).status == 409
    assert (await there.call("POST", SETTINGS, {"metadata": {"name": "mine"}})).status == 422


async def test_server_side_apply_can_restore_a_default(there: Api) -> None:
    await there.request("PATCH", ONE, {"spec": {"nodes": {"containerLogMaxFiles": 99}}}, content_type=MERGE)
    config = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
    config["spec"] = {"nodes": {"containerLogMaxFiles": 10}}  # type: ignore[assignment]
    path = f"{ONE}?fieldManager=me&force=true"
    applied = await there.request("PATCH", path, config, content_type="application/apply-patch+yaml")
    assert applied["spec"]["nodes"]["containerLogMaxFiles"] == 10


def test_adding_and_removing_defaults_round_trips() -> None:
    spec = {
        "registries": [{"prefix": "a"}],
        "ingress": {"acme": {"email": "a@b.c"}},
        "nodes": {"systemReserved": {"cpu": "1"}},
    }
    value = {"metadata": {"name": "cluster"}, "spec": spec}
    assert without_defaults(with_defaults(value)) == value
