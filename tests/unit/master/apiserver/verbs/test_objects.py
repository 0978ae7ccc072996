"""Tests of create, get, update, patch and delete."""

from __future__ import annotations

import itertools
import json
from typing import Any

import pytest

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.errors import NoQuorum, OutcomeUnknown, TooManyRequests, Unavailable
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    PODS,
    SERVICES,
    config_map,
    deployment,
    pod,
    service,
)

MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"


# -- create -------------------------------------------------------------------------------------------------


async def test_create_fills_in_what_the_server_owns(api: Api, mock_clock: object) -> None:
    body = config_map(a="1")
    body["metadata"] |= {"uid": "mine", "creationTimestamp": "2000-01-01T00:00:00Z", "generation": 7}
    answer = await api.call("POST", CONFIG_MAPS, body)
    assert answer.status == 201
    meta = answer.value["metadata"]
    assert meta["uid"] not in ("", "mine") and meta["creationTimestamp"] == "2026-01-02T03:04:05Z"
    assert meta["namespace"] == "default" and meta["resourceVersion"] == str(api.store.revision)
    assert "generation" not in meta


async def test_create_drops_a_status_and_fills_in_defaults(api: Api) -> None:
    made = await api.request("POST", PODS, {**pod(), "status": {"phase": "Running", "podIP": "10.0.0.1"}})
    assert made["status"]["phase"] == "Pending" and "podIP" not in made["status"]
    assert made["spec"]["restartPolicy"] == "Always" and made["spec"]["serviceAccountName"] == "default"
    assert made["metadata"]["generation"] == 1


async def test_create_of_a_name_that_is_taken_is_a_conflict(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map())
    answer = await api.call("POST", CONFIG_MAPS, config_map())
    assert answer.status == 409 and answer.value["reason"] == "AlreadyExists"
    assert answer.value["message"] == 'configmaps "c" already exists'


async def test_generate_name_tries_again_when_its_name_is_taken(api: Api) -> None:
    class SameThenOther:
        def __init__(self) -> None:
            self.suffixes = iter(["aaaaa", "aaaaa", "bbbbb"])
            self.uids = itertools.count()

        def suffix(self, length: int = 5) -> str:
            return next(self.suffixes)

        def uid(self) -> str:
            return f"uid-{next(self.uids)}"

    object.__setattr__(api.deps, "names", SameThenOther())
    body = {**config_map(), "metadata": {"generateName": "c-"}}
    names = [(await api.request("POST", CONFIG_MAPS, body))["metadata"]["name"] for _ in range(2)]
    assert names == ["c-aaaaa", "c-bbbbb"]


async def test_create_requires_an_existing_active_namespace(api: Api) -> None:
    absent = await api.call("POST", "/api/v1/namespaces/none/configmaps", config_map())
    assert absent.status == 404 and absent.value["message"] == 'namespaces "none" not found'
    await api.request("DELETE", "/api/v1/namespaces/other")
    going = await api.call("POST", "/api/v1/namespaces/other/configmaps", config_map())
    assert going.status == 403 and "being terminated" in going.value["message"]


async def test_create_with_a_mismatched_namespace_is_rejected(api: Api) -> None:
    body = {**config_map(), "metadata": {"name": "c", "namespace": "other"}}
    assert (await api.call("POST", CONFIG_MAPS, body)).status == 400


async def test_a_dry_run_does_everything_but_write(api: Api) -> None:
    before = api.store.revision
    made = await api.request("POST", f"{DEPLOYMENTS}?dryRun=All", deployment())
    assert made["metadata"]["uid"] and made["spec"]["strategy"]["type"] == "RollingUpdate"
    assert api.store.revision == before
    assert (await api.call("POST", f"{CONFIG_MAPS}?dryRun=Some", config_map())).status == 422
    await api.request("POST", CONFIG_MAPS, config_map())
    assert (await api.call("POST", f"{CONFIG_MAPS}?dryRun=All", config_map())).status == 409
    assert (await api.call("DELETE", f"{CONFIG_MAPS}/c?dryRun=All")).status == 200
    assert (await api.call("GET", f"{CONFIG_MAPS}/c")).status == 200


@pytest.mark.conformance("Server side field validation, typed object")
@pytest.mark.parametrize(
    ("validation", "status", "warned"), [("Strict", 400, False), ("Warn", 201, True), ("Ignore", 201, False)]
)
async def test_unknown_and_repeated_fields(api: Api, validation: str, status: int, warned: bool) -> None:
    body = b'{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"c","name":"c"},"daata":{}}'
    answer = await api.call("POST", f"{CONFIG_MAPS}?fieldValidation={validation}", body)
    assert answer.status == status
    if warned:
        assert answer.warnings == ['299 - "duplicate field \\"metadata.name\\""', '299 - "unknown field \\"daata\\""']
    elif status == 400:
        assert 'unknown field "daata"' in answer.value["message"]
        assert 'duplicate field "metadata.name"' in answer.value["message"]
    else:
        assert answer.warnings == []


@pytest.mark.conformance("Server side field validation, typed unknown metadata")
async def test_strict_validation_rejects_unknown_metadata(api: Api) -> None:
    body = deployment()
    body["metadata"]["unknownMeta"] = body["spec"]["template"]["metadata"]["unknownInner"] = "x"
    refused = await api.call("POST", f"{DEPLOYMENTS}?fieldValidation=Strict", body)
    assert refused.status == 400 and 'unknown field "metadata.unknownMeta"' in refused.value["message"]
    assert 'unknown field "spec.template.metadata.unknownInner"' in refused.value["message"]


async def test_all_decoding_errors_are_reported_together(api: Api) -> None:
    body = deployment()
    body["spec"] |= {"replicas": "two", "replicass": 2}
    body["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": 80}, {"containerPort": "x"}]
    answer = await api.call("POST", DEPLOYMENTS, (json.dumps(body)[:-1] + ', "kind": "Deployment"}').encode())
    assert answer.status == 400
    assert answer.value["message"] == (
        'Deployment in version "v1" cannot be handled as a Deployment: spec.replicas: expected integer, got string, '
        "spec.template.spec.containers[0].ports[1].containerPort: expected integer, got string, "
        'unknown field "spec.replicass", duplicate field "kind"'
    )


async def test_long_error_list_is_truncated_with_a_count(api: Api) -> None:
    body = config_map() | {f"x{index}": 1 for index in range(limits.FIELD_ERRORS + 5)}
    answer = await api.call("POST", f"{CONFIG_MAPS}?fieldValidation=Strict", body)
    assert answer.value["message"].count("unknown field") == limits.FIELD_ERRORS
    assert answer.value["message"].endswith(", and 5 more")


async def test_each_validation_error_is_a_separate_cause(api: Api) -> None:
    body = deployment(replicas=-1)
    body["spec"]["template"]["spec"]["containers"][0]["name"] = "Not a name"
    answer = await api.call("POST", DEPLOYMENTS, body)
    assert answer.status == 422 and answer.value["reason"] == "Invalid"
    fields = {cause["field"] for cause in answer.value["details"]["causes"]}
    assert fields == {"spec.replicas", "spec.template.spec.containers[0].name"}
    assert [answer.value["details"][field] for field in ("kind", "group", "name")] == ["Deployment", "apps", "web"]


@pytest.mark.conformance("Sysctls, reject invalid sysctls")
async def test_invalid_sysctl_names_are_rejected(api: Api) -> None:
    names = ("foo-", "bar..")
    context = {"sysctls": [{"name": name, "value": "1"} for name in names]}
    refused = await api.call("POST", PODS, pod(securityContext=context))
    fields = {cause["field"] for cause in refused.value["details"]["causes"]}
    assert refused.status == 422 and fields == {f"spec.securityContext.sysctls[{number}].name" for number in (0, 1)}


async def test_create_response_has_the_allocated_cluster_ip_and_node_port(api: Api) -> None:
    made = await api.request("POST", SERVICES, service(type="NodePort"))
    assert made["spec"]["clusterIP"].startswith("10.96.") and made["spec"]["clusterIPs"] == [made["spec"]["clusterIP"]]
    assert 30000 <= made["spec"]["ports"][0]["nodePort"] <= 32767
    taken = await api.call("POST", SERVICES, service("two", clusterIP=made["spec"]["clusterIP"]))
    assert taken.status == 422 and "already allocated" in taken.value["message"]


async def test_oversized_object_error_names_the_field(api: Api) -> None:
    answer = await api.call("POST", CONFIG_MAPS, config_map(a="x" * 2_000_000))
    assert answer.status == 422
    assert {cause["field"] for cause in answer.value["details"]["causes"]} >= {"data"}


# -- update and patch ---------------------------------------------------------------------------------------


async def test_update_with_a_stale_resource_version_is_a_conflict(api: Api) -> None:
    made = await api.request("POST", CONFIG_MAPS, config_map(a="1"))
    await api.request("PUT", f"{CONFIG_MAPS}/c", {**made, "data": {"a": "2"}})
    late = await api.call("PUT", f"{CONFIG_MAPS}/c", {**made, "data": {"a": "3"}})
    assert late.status == 409 and late.value["reason"] == "Conflict"
    assert "the object has been modified" in late.value["message"]
    del made["metadata"]["resourceVersion"]
    assert (await api.request("PUT", f"{CONFIG_MAPS}/c", {**made, "data": {"a": "4"}}))["data"] == {"a": "4"}


async def test_an_update_cannot_change_what_the_server_owns(api: Api) -> None:
    made = await api.request("POST", DEPLOYMENTS, deployment())
    forged = {**made, "status": {"replicas": 9}}
    forged["metadata"] = {**made["metadata"], "creationTimestamp": "2000-01-01T00:00:00Z", "generation": 99}
    assert await api.request("PUT", f"{DEPLOYMENTS}/web", forged) == made
    forged["metadata"] = {**made["metadata"], "uid": "another"}
    assert (await api.call("PUT", f"{DEPLOYMENTS}/web", forged)).status == 409
    forged["metadata"] = {**made["metadata"], "name": "other"}
    assert (await api.call("PUT", f"{DEPLOYMENTS}/web", forged)).status == 400


async def test_generation_grows_with_the_spec_and_nothing_else(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())

    async def patched(body: Any, path: str = "") -> int:
        changed = await api.request("PATCH", f"{DEPLOYMENTS}/web{path}", body, content_type=MERGE)
        return changed["metadata"]["generation"]  # type: ignore[no-any-return]

    assert await patched({"metadata": {"labels": {"a": "b"}}}) == 1
    assert await patched({"spec": {"replicas": 5}}) == 2
    assert await patched({"spec": {"replicas": 5}}) == 2
    assert await patched({"status": {"replicas": 1}, "spec": {"replicas": 7}}, "/status") == 2
    now = await api.request("GET", f"{DEPLOYMENTS}/web")
    assert now["spec"]["replicas"] == 5 and now["status"]["replicas"] == 1


@pytest.mark.conformance("Pods Generation, 500 updates", "Pods Generation, graceful delete", "Pods Generation, updates")
async def test_the_generation_of_a_pod_counts_each_change_of_its_spec_and_its_deletion(api: Api) -> None:
    body = pod(nodeName="w1")
    body["metadata"]["generation"] = 100
    assert (await api.request("POST", PODS, body))["metadata"]["generation"] == 1
    for number in range(2, 501):
        image = [{"op": "replace", "path": "/spec/containers/0/image", "value": f"registry/main:{number}"}]
        changed = await api.request("PATCH", f"{PODS}/p", image, content_type=JSON_PATCH)
        assert changed["metadata"]["generation"] == number
    assert (await api.request("DELETE", f"{PODS}/p"))["metadata"]["generation"] == 501


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("ConfigMap", marks=pytest.mark.conformance("ConfigMap, with empty-key")),
        pytest.param("Secret", marks=pytest.mark.conformance("Secrets, with empty-key")),
    ],
)
async def test_empty_data_key_is_rejected(api: Api, kind: str) -> None:
    body = {**config_map(), "kind": kind, "data": {"": "eA=="}}
    refused = await api.call("POST", f"/api/v1/namespaces/default/{kind.lower()}s", body)
    assert refused.status == 422 and refused.value["details"]["causes"][0]["field"].startswith("data")


async def test_no_op_update_writes_nothing(api: Api) -> None:
    made = await api.request("POST", CONFIG_MAPS, config_map(a="1"))
    before = api.store.revision
    assert await api.request("PUT", f"{CONFIG_MAPS}/c", made) == made
    assert await api.request("PATCH", f"{CONFIG_MAPS}/c", {"data": {"a": "1"}}, content_type=MERGE) == made
    assert api.store.revision == before


async def test_strategic_json_and_merge_patches(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    path = f"{DEPLOYMENTS}/web"
    env = {"spec": {"template": {"spec": {"containers": [{"name": "main", "env": [{"name": "A", "value": "1"}]}]}}}}
    container = (await api.request("PATCH", path, env, content_type=STRATEGIC))["spec"]["template"]["spec"][
        "containers"
    ][0]
    assert container["image"] == "registry/main:1" and container["env"] == [{"name": "A", "value": "1"}]
    replace = [{"op": "replace", "path": "/spec/replicas", "value": 9}]
    assert (await api.request("PATCH", path, replace, content_type=JSON_PATCH))["spec"]["replicas"] == 9
    assert (await api.call("PATCH", path, {}, content_type="application/patch")).status == 415
    failed = [{"op": "test", "path": "/spec/replicas", "value": 1}]
    assert (await api.call("PATCH", path, failed, content_type=JSON_PATCH)).status == 422
    assert (await api.call("PATCH", path, {"spec": {"replicaas": 1}}, content_type=MERGE)).warnings
    strict = await api.call("PATCH", f"{path}?fieldValidation=Strict", {"spec": {"replicaas": 1}}, content_type=MERGE)
    assert strict.status == 400 and "spec.replicaas" in strict.value["message"]


@pytest.mark.parametrize("content_type", [MERGE, STRATEGIC])
async def test_a_patch_changes_the_parts_that_it_names_and_no_others(api: Api, content_type: str) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    path = f"{DEPLOYMENTS}/web"
    before = await api.request("PATCH", f"{path}/status", {"status": {"replicas": 2}}, content_type=content_type)
    labelled = await api.request("PATCH", path, {"metadata": {"labels": {"a": "b"}}}, content_type=content_type)
    assert labelled["metadata"]["labels"]["a"] == "b" and labelled["metadata"]["generation"] == 1
    assert (labelled["spec"], labelled["status"]) == (before["spec"], before["status"])
    assert labelled["status"]["replicas"] == 2
    assert (await api.call("PATCH", path, {"spec": None}, content_type=content_type)).status == 422


async def test_a_patch_that_replaces_the_whole_object_keeps_no_part_of_it(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    patch = {"$patch": "replace", "metadata": {"name": "web"}}
    assert (await api.call("PATCH", f"{DEPLOYMENTS}/web", patch, content_type=STRATEGIC)).status == 422


async def test_patch_with_a_stale_resource_version_is_a_conflict(api: Api) -> None:
    made = await api.request("POST", CONFIG_MAPS, config_map(a="1"))
    body = {"metadata": {"resourceVersion": made["metadata"]["resourceVersion"]}, "data": {"a": "2"}}
    assert (await api.call("PATCH", f"{CONFIG_MAPS}/c", body, content_type=MERGE)).status == 200
    assert (await api.call("PATCH", f"{CONFIG_MAPS}/c", body, content_type=MERGE)).status == 409


async def test_change_to_an_immutable_field_is_rejected(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    selector = {"spec": {"selector": {"matchLabels": {"app": "x"}}, "template": {"metadata": {"labels": {"app": "x"}}}}}
    answer = await api.call("PATCH", f"{DEPLOYMENTS}/web", selector, content_type=MERGE)
    assert answer.status == 422 and "spec.selector" in answer.value["message"]


async def test_a_replaced_service_keeps_its_address(api: Api) -> None:
    made = await api.request("POST", SERVICES, service())
    replaced = await api.request("PUT", f"{SERVICES}/web", service(selector={"a": "b"}))
    assert replaced["spec"]["clusterIP"] == made["spec"]["clusterIP"]


# -- on a lagging master ------------------------------------------------------------------------------------


def _stored(**data: str) -> Any:
    return codec.from_builtins("ConfigMap", {**config_map(**data), "metadata": {"name": "c", "namespace": "default"}})


async def test_patch_on_a_lagging_follower_uses_the_latest_state(api: Api) -> None:
    api.store.lagging = True
    api.store.put(_stored(a="1"))
    assert (await api.request("PATCH", f"{CONFIG_MAPS}/c", {"data": {"b": "2"}}, content_type=MERGE))["data"] == {
        "a": "1",
        "b": "2",
    }
    api.store.put(_stored(a="9"))
    # This master still sees b=2, but must not conclude that the patch changes nothing.
    assert (await api.request("PATCH", f"{CONFIG_MAPS}/c", {"data": {"b": "2"}}, content_type=MERGE))["data"] == {
        "a": "9",
        "b": "2",
    }


async def test_json_patch_that_fails_on_a_stale_copy_is_retried_on_the_latest_state(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map(a="1"))
    api.store.lagging = True
    api.store.put(_stored(a="7"))
    patch = [{"op": "test", "path": "/data/a", "value": "7"}, {"op": "add", "path": "/data/b", "value": "2"}]
    patched = await api.request("PATCH", f"{CONFIG_MAPS}/c", patch, content_type=JSON_PATCH)
    assert patched["data"] == {"a": "7", "b": "2"}


async def test_patch_is_retried_after_a_concurrent_write(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map(a="1"))
    api.store.lagging = True
    api.store.put(_stored(a="7"))
    assert (await api.request("PATCH", f"{CONFIG_MAPS}/c", {"data": {"b": "2"}}, content_type=MERGE))["data"] == {
        "a": "7",
        "b": "2",
    }


# -- delete -------------------------------------------------------------------------------------------------


async def test_delete_returns_the_uid_of_the_deleted_object(api: Api) -> None:
    made = await api.request("POST", CONFIG_MAPS, config_map())
    gone = await api.request("DELETE", f"{CONFIG_MAPS}/c")
    assert gone["status"] == "Success"
    assert gone["details"] == {"name": "c", "kind": "configmaps", "uid": made["metadata"]["uid"]}
    assert (await api.call("DELETE", f"{CONFIG_MAPS}/c")).status == 404


@pytest.mark.conformance("Pods, lifecycle")
async def test_scheduled_pod_is_deleted_gracefully(api: Api, mock_clock: object) -> None:
    await api.request("POST", PODS, pod(nodeName="w1"))
    marked = await api.request(
        "DELETE", f"{PODS}/p", {"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 7}
    )
    assert marked["metadata"]["deletionGracePeriodSeconds"] == 7
    assert marked["metadata"]["deletionTimestamp"] == "2026-01-02T03:04:12Z"
    assert (await api.call("GET", f"{PODS}/p")).status == 200
    assert (await api.request("DELETE", f"{PODS}/p?gracePeriodSeconds=0"))["metadata"]["name"] == "p"
    assert (await api.call("GET", f"{PODS}/p")).status == 404


async def test_removing_the_last_finalizer_deletes_the_object(api: Api) -> None:
    body = {**config_map(), "metadata": {"name": "c", "finalizers": ["a.example/b"]}}
    await api.request("POST", CONFIG_MAPS, body)
    assert (await api.request("DELETE", f"{CONFIG_MAPS}/c"))["metadata"]["deletionTimestamp"]
    last = await api.request("PATCH", f"{CONFIG_MAPS}/c", {"metadata": {"finalizers": None}}, content_type=MERGE)
    assert "finalizers" not in last["metadata"]  # otherwise the finalizer's controller would clean up again
    assert (await api.call("GET", f"{CONFIG_MAPS}/c")).status == 404


async def test_preconditions_of_a_delete(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map())
    options = {"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "another"}}
    assert (await api.call("DELETE", f"{CONFIG_MAPS}/c", options)).status == 409


async def test_foreground_and_orphan_leave_a_finalizer_for_the_collector(api: Api) -> None:
    for name, policy, finalizer in (("a", "Foreground", "foregroundDeletion"), ("b", "Orphan", "orphan")):
        await api.request("POST", DEPLOYMENTS, deployment(name))
        marked = await api.request("DELETE", f"{DEPLOYMENTS}/{name}?propagationPolicy={policy}")
        assert marked["metadata"]["finalizers"] == [finalizer]
    assert (await api.call("DELETE", f"{DEPLOYMENTS}/a?propagationPolicy=Sideways")).status == 422


async def test_delete_of_a_collection_follows_the_selector(api: Api) -> None:
    for name in ("a", "b", "c"):
        await api.request("POST", CONFIG_MAPS, config_map(name, {"n": name}))
    await api.request("DELETE", f"{CONFIG_MAPS}?labelSelector=n in (a,b)")
    left = await api.request("GET", CONFIG_MAPS)
    assert [item["metadata"]["name"] for item in left["items"]] == ["c"]


async def test_the_namespaces_of_the_system_cannot_be_deleted(api: Api) -> None:
    assert (await api.call("DELETE", "/api/v1/namespaces/default")).status == 403


async def test_namespace_is_deleted_once_its_finalizer_is_removed(api: Api) -> None:
    marked = await api.request("DELETE", "/api/v1/namespaces/other")
    assert marked["status"]["phase"] == "Terminating"
    await api.request("PUT", "/api/v1/namespaces/other/finalize", {**marked, "spec": {"finalizers": []}})
    assert (await api.call("GET", "/api/v1/namespaces/other")).status == 404


# -- subresources -------------------------------------------------------------------------------------------


async def test_scale_reads_and_writes_only_the_replicas(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    scale = await api.request("GET", f"{DEPLOYMENTS}/web/scale")
    assert scale["kind"] == "Scale" and scale["spec"]["replicas"] == 2 and scale["status"]["selector"] == "app=web"
    scaled = await api.request("PATCH", f"{DEPLOYMENTS}/web/scale", {"spec": {"replicas": 4}}, content_type=MERGE)
    assert scaled["spec"]["replicas"] == 4
    assert (await api.request("GET", f"{DEPLOYMENTS}/web"))["metadata"]["generation"] == 2
    late = await api.call("PUT", f"{DEPLOYMENTS}/web/scale", {**scale, "spec": {"replicas": 1}})
    assert late.status == 409
    down = {"spec": {"replicas": -1}}
    assert (await api.call("PATCH", f"{DEPLOYMENTS}/web/scale", down, content_type=MERGE)).status == 422


async def test_a_pod_is_bound_once(api: Api) -> None:
    await api.request("POST", PODS, pod())
    binding = {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"name": "p"},
        "target": {"kind": "Node", "name": "w1"},
    }
    assert (await api.call("POST", f"{PODS}/p/binding", binding)).status == 201
    bound = await api.request("GET", f"{PODS}/p")
    assert bound["spec"]["nodeName"] == "w1"
    assert {each["type"]: each["status"] for each in bound["status"]["conditions"]} == {"PodScheduled": "True"}
    assert (await api.call("POST", f"{PODS}/p/binding", binding)).status == 409


async def test_eviction_deletes_the_pod_gracefully(api: Api) -> None:
    await api.request("POST", PODS, pod(nodeName="w1"))
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p", "namespace": "default"}}
    dry = {**eviction, "deleteOptions": {"dryRun": ["All"]}}
    assert (await api.call("POST", f"{PODS}/p/eviction", dry)).status == 201
    assert "deletionTimestamp" not in (await api.request("GET", f"{PODS}/p"))["metadata"]
    assert (await api.call("POST", f"{PODS}/p/eviction", eviction)).status == 201
    leaving = await api.request("GET", f"{PODS}/p")
    assert leaving["metadata"]["deletionGracePeriodSeconds"] == 30
    assert [(each["type"], each["reason"]) for each in leaving["status"]["conditions"]] == [
        ("DisruptionTarget", "EvictionByEvictionAPI")
    ]


# -- store errors -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("error", "status", "again_after"),
    [
        (Unavailable("no leader"), 503, "1"),
        (NoQuorum("none of m2, m3"), 503, None),
        (OutcomeUnknown("perhaps"), 504, None),
        (TooManyRequests("full", retry_after_seconds=2), 429, "2"),
    ],
)
async def test_store_errors_map_to_status_codes_and_retry_after(
    api: Api, error: Exception, status: int, again_after: str | None
) -> None:
    api.store.refuse = lambda txn: error
    answer = await api.call("POST", CONFIG_MAPS, config_map())
    assert answer.status == status and answer.value["kind"] == "Status"
    assert answer.headers.get("retry-after") == again_after


async def test_unexpected_error_gets_500_and_is_counted(api: Api) -> None:
    api.store.refuse = lambda txn: KeyError("a bug")
    answer = await api.call("POST", CONFIG_MAPS, config_map())
    assert answer.status == 500 and "bug" not in answer.value["message"]
    assert b"orchestr8_api_unforeseen_errors_total 1" in (await api.call("GET", "/metrics")).body
