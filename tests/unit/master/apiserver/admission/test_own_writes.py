"""Tests that webhooks and policies see, change and deny the writes of controllers, the scheduler and nodes."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from orchestr8.api import kinds
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.events import Event
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.errors import Conflict, Forbidden
from orchestr8.master.apiserver.admission import own_writes, unseen_writes
from orchestr8.master.apiserver.admission.own_writes import OwnWriteAdmission
from orchestr8.master.applications.controller import APPLICATION_CONTROLLER
from orchestr8.master.controller_registry import ControllerSettings, controllers, run_controllers
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.nodes.mirror_pods import mirror_pod_service
from orchestr8.master.nodes.tokens import node_token_service
from orchestr8.master.scheduler.loop import schedule_while_leading
from orchestr8.master.state.batches import key_of, put, unchanged
from orchestr8.master.status.problems.failed_writes import failed_writes
from orchestr8.rpc.service import NODES, RpcPeer
from orchestr8.store.command import Delete, Txn
from tests.support.apiserver.admission.controller_pods import Beating
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, PODS, config_map, deployment, pod
from tests.support.apiserver.versions.crontabs import CRONTABS, crontab, define
from tests.support.apiserver.versions.webhook import CONFIGURATIONS, configuration, patch, webhook
from tests.support.nodes.fakes import Masters
from tests.support.scheduler.cluster import node

W1 = RpcPeer("system:node:w1", frozenset({NODES}), "192.0.2.1:1")
LABEL = patch({"op": "add", "path": "/metadata/labels", "value": {"seen": "1"}})


def rule(operation: str, *resources: str) -> dict[str, Any]:
    return {"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": resources}


async def forbid(api: Api, matched: dict[str, Any], unless: str = "false") -> None:
    """Install a policy whose denial names the user."""
    validation = {"expression": unless, "messageExpression": "'not ' + request.userInfo.username"}
    policy = {"matchConstraints": {"resourceRules": [matched]}, "validations": [validation]}
    binding = {"policyName": "p", "validationActions": ["Deny"]}
    for plural, spec in (("policies", policy), ("policybindings", binding)):
        body = {"metadata": {"name": "p"}, "spec": spec}
        await api.request("POST", f"{CONFIGURATIONS}/validatingadmission{plural}", body)


@asynccontextmanager
async def mutating(api: Api, matched: dict[str, Any], answer: dict[str, Any]) -> AsyncIterator[list[dict[str, Any]]]:
    async with webhook(lambda _: answer) as hook:
        body = configuration(hook.client(), "Mutating", rules=[matched])
        await api.request("POST", f"{CONFIGURATIONS}/mutatingwebhookconfigurations", body)
        yield hook.asked


async def lead_until(api: Api, holds: Callable[[], object]) -> None:
    """Run the controllers and the scheduler until the condition holds."""
    admission, deps, store = OwnWriteAdmission(api.deps), api.deps, api.store

    async def schedule() -> None:
        await schedule_while_leading(store, store=store, clock=deps.clock, names=deps.names, admit=admission.admit)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_controllers, store, store, deps.clock, deps.names, Beating(), None, admission.admit_plan)
        nursery.start_soon(schedule)
        await stored_until(api, holds)
        nursery.cancel_scope.cancel()


def events(api: Api, reason: str) -> list[str]:
    return [each.message or "" for each in api.store.view().list(Event) if each.reason == reason]


def update(obj: Any) -> Txn:
    return Txn("", (unchanged(obj),), (put(obj),))


async def create_stateful_set(api: Api) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Ti"}}}
    body = {**deployment("db", 1), "kind": "StatefulSet"}
    body["spec"] |= {"serviceName": "db", "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}
    await api.request("POST", "/apis/apps/v1/namespaces/default/statefulsets", body)


async def test_policy_denies_the_claim_of_a_stateful_set(api: Api) -> None:
    await forbid(api, rule("CREATE", "persistentvolumeclaims"))
    await create_stateful_set(api)
    await lead_until(api, lambda: events(api, "FailedCreate"))
    assert events(api, "FailedCreate")[0].endswith("not system:serviceaccount:kube-system:statefulset-controller")
    assert api.store.view().list(PersistentVolumeClaim) == [] == api.store.view().list(Pod, "default")


async def test_webhook_mutates_the_claim_of_a_stateful_set(api: Api) -> None:
    async with mutating(api, rule("CREATE", "persistentvolumeclaims"), LABEL):
        await create_stateful_set(api)
        await lead_until(api, lambda: api.store.view().list(PersistentVolumeClaim))
    assert [each.metadata.labels for each in api.store.view().list(PersistentVolumeClaim)] == [{"seen": "1"}]


async def test_deleting_a_namespace_spares_only_the_objects_that_a_policy_protects(api: Api) -> None:
    await define(api)
    await api.request("POST", CRONTABS.replace("default", "other"), crontab("kept"))
    for name in ("first", "kept", "last"):
        await api.request("POST", CONFIG_MAPS.replace("default", "other"), config_map(name))
    await forbid(api, rule("DELETE", "configmaps", "crontabs"), "request.name != 'kept'")
    await api.request("DELETE", "/api/v1/namespaces/other")
    await lead_until(api, lambda: api.store.view().get(ConfigMap, "other", "last") is None)
    assert [each.metadata.name for each in api.store.view().list(ConfigMap, "other")] == ["kept"]
    await api.request("GET", f"{CRONTABS.replace('default', 'other')}/kept")


async def test_denied_binding_leaves_only_that_pod_pending(api: Api) -> None:
    api.store.put(node("w1"))
    await forbid(api, rule("CREATE", "pods/binding"), "request.name != 'denied' && object.target.name == 'w1'")
    for name in ("allowed", "denied"):
        await api.request("POST", PODS, pod(name))
    await lead_until(
        api, lambda: events(api, "Scheduled") and "not system:kube-s" in str(events(api, "FailedScheduling"))
    )
    assert [each.spec.node_name for each in api.store.view().list(Pod, "default")] == ["w1", None]
    assert re.search(
        "1 of 1 nodes fit, but the pod could not be bound: .*not system:kube-s", await why(api, "default/denied")
    )


async def test_webhook_may_annotate_the_schedulers_binding_but_not_move_it(api: Api) -> None:
    await api.request("POST", PODS, pod())
    (pending,) = api.store.view().list(Pod)
    txn, admission = update(change(pending, spec=change(pending.spec, node_name="w1"))), OwnWriteAdmission(api.deps)
    answer = patch({"op": "add", "path": "/metadata/annotations", "value": {"zone": "a"}})
    async with mutating(api, rule("CREATE", "pods/binding"), answer):
        (write,) = (await admission.admit("system:kube-scheduler", txn)).writes
        assert codec.decode("Pod", write.data).metadata.annotations == {"zone": "a"}
        answer |= patch({"op": "replace", "path": "/target/name", "value": "w2"})
        with pytest.raises(Forbidden, match="may not move"):
            await admission.admit("system:kube-scheduler", txn)


async def test_update_is_shown_as_the_requests_that_kubernetes_would_send(api: Api) -> None:
    body = deployment()
    body["metadata"]["finalizers"] = ["example.com/a"]
    await api.request("POST", DEPLOYMENTS, body)
    (old,), admission = api.store.view().list(Deployment), OwnWriteAdmission(api.deps)
    scaled, status = change(old, spec=change(old.spec, replicas=5)), change(old.status, replicas=1)
    marked = with_metadata(old, deletion_timestamp=api.deps.clock.now())
    async with mutating(api, rule("*", "deployments/*"), {"allowed": True}) as asked:
        await admission.admit_plan("deployment-controller", update(change(old, status=status)))
        await admission.admit_plan("deployment-controller", update(change(scaled, status=status)))
        await admission.admit("horizontal-pod-autoscaler", update(scaled))
        await admission.admit_plan("garbage-collector", update(marked))
        api.store.put(marked)
        with pytest.raises(Conflict):
            await admission.admit_plan("deployment-controller", update(scaled))
        await admission.admit_plan("garbage-collector", Txn("", (), (Delete(key_of(old)),)))
    users = [each["userInfo"]["username"].rpartition(":")[2] for each in asked]
    assert [(user, each["operation"], each.get("subResource")) for user, each in zip(users, asked, strict=True)] == [
        ("deployment-controller", "UPDATE", "status"),
        ("deployment-controller", "UPDATE", None),
        ("deployment-controller", "UPDATE", "status"),
        ("horizontal-pod-autoscaler", "UPDATE", "scale"),
        ("generic-garbage-collector", "DELETE", None),
        ("generic-garbage-collector", "UPDATE", None),
    ]
    assert asked[3]["object"]["spec"] == {"replicas": 5} and "finalizers" not in asked[5]["object"]["metadata"]


async def test_update_that_a_webhook_undoes_is_not_written(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map(labels={"seen": "1"}))
    (old,) = api.store.view().list(ConfigMap)
    async with mutating(api, rule("UPDATE", "configmaps"), LABEL):
        admitted = await OwnWriteAdmission(api.deps).admit_plan("any", update(with_metadata(old, labels={})))
    assert admitted.writes == ()


async def test_mutation_of_an_immutable_field_fails_the_update(api: Api) -> None:
    await api.request("POST", PODS, pod())
    (old,) = api.store.view().list(Pod)
    async with mutating(api, rule("UPDATE", "pods"), patch({"op": "add", "path": "/spec/hostNetwork", "value": True})):
        with pytest.raises(Forbidden, match="is invalid"):
            await OwnWriteAdmission(api.deps).admit_plan("any", update(with_metadata(old, labels={})))


async def test_policy_applies_to_the_tokens_and_mirror_pods_of_a_node(api: Api) -> None:
    deps, admission = api.deps, OwnWriteAdmission(api.deps)
    api.store.put(Node(metadata=ObjectMeta(name="w1", uid="uid-w1")))
    api.store.put(ServiceAccount(metadata=ObjectMeta(name="default", namespace="default", uid="uid-account")))
    uid = (await api.request("POST", PODS, pod(nodeName="w1")))["metadata"]["uid"]
    await forbid(api, rule("CREATE", "serviceaccounts/token", "pods"), "object.spec.?audiences == optional.of(['a'])")
    token = node_token_service(api.store, deps.trust, deps.clock, deps.names, admission.admit_token).methods[
        "node.token"
    ]
    params = {"namespace": "default", "name": "p", "uid": uid, "seconds": 3600}
    assert (await token(W1, {**params, "audience": "a"}))["token"]
    with pytest.raises(Forbidden, match="not system:node:w1"):
        await token(W1, {**params, "audience": "b"})
    static = with_metadata(codec.from_builtins("Pod", pod("static-w1")), namespace="default", uid="hash")
    mirror = mirror_pod_service(api.store, deps.clock, deps.names, admission.admit).methods["node.mirror_pods"]
    (refusal,) = (await mirror(W1, {"pods": [codec.encode(static)]}))["refused"]
    assert refusal.endswith("not system:node:w1") and len(api.store.view().list(Pod)) == 1


async def test_policy_applies_to_a_new_node_but_not_to_one_that_reconnects(api: Api, nursery: trio.Nursery) -> None:
    masters = Masters(nursery, "m1")
    masters.store = api.store  # type: ignore[assignment]
    await masters.start()
    masters.nodes["m1"].admit = OwnWriteAdmission(api.deps).admit

    async def register(name: str, **labels: str) -> None:
        async with masters.worker(name, "m1") as connection:
            sent = Node(metadata=ObjectMeta(name=name, labels=labels))
            await connection.call("node.register", {"node": codec.encode(sent)})

    await register("w1")
    await forbid(api, rule("*", "nodes"))
    await register("w1", tier="new")
    with pytest.raises(Forbidden, match="not system:node:w2"):
        await register("w2")


@pytest.mark.parametrize(
    ("matched", "unseen"),
    [
        (rule("UPDATE", "pods/status"), ["status of pods"]),
        (rule("DELETE", "pods"), ["final deletion", "helper pods", "stopping of workloads"]),
        (rule("CREATE", "pods/*"), ["helper pods"]),
        (rule("*", "nodes/*"), ["about themselves", "uninstalled"]),
        (rule("CREATE", "events", "secrets", "services"), ["events", "Services kubernetes", "ACME"]),
        (rule("UPDATE", "apiservices/status", "storageversionmigrations/status"), ["APIServices", "migrations"]),
        (rule("UPDATE", "persistentvolumes"), ["replication"]),
        (rule("UPDATE", "volumesnapshotcontents/status"), ["snapshots"]),
        (rule("DELETE", "rolebindings"), ["revoked user"]),
        ({**rule("*", "pods"), "scope": "Cluster"}, []),
        (rule("*", "deployments/*", "pods/exec"), []),
    ],
)
async def test_rule_for_writes_that_are_not_shown_gets_a_warning(api: Api, matched: Any, unseen: list[str]) -> None:
    body = configuration({"url": "https://127.0.0.1:1/"}, rules=[matched])
    warnings = (await api.call("POST", f"{CONFIGURATIONS}/validatingwebhookconfigurations", body)).warnings
    assert all(what in warning for what, warning in zip(unseen, warnings, strict=True))


def test_resources_of_unseen_writes_exist() -> None:
    paths = {request.split()[1] for requests in unseen_writes._UNSEEN_WRITES.values() for request in requests}
    built_in = {f"{kind.plural}.{kind.group}".rstrip(".") for kind in kinds.SERVED}
    custom = {
        "applications.ops.orchestr8.io",
        "operations.ops.orchestr8.io",
        "volumesnapshotcontents.snapshot.storage.k8s.io",
    }
    assert {path.partition("/")[0] for path in paths} - built_in == custom


async def test_listed_controllers_exist(api: Api) -> None:
    detector = FailureDetector(Beating(), 0, 3)
    names = {each.name for each in controllers(ControllerSettings(), api.deps.names, detector)}
    names.add(APPLICATION_CONTROLLER.name)
    assert {*own_writes._UNREVIEWED_CONTROLLERS, *own_writes._INDEPENDENT_CONTROLLERS, *own_writes._ACCOUNTS} <= names


async def why(api: Api, path: str) -> str:
    return (await api.request("GET", f"/orchestr8/v1/why/{path}"))["text"]


def problems(api: Api) -> list[tuple[str, str]]:
    return [(each.reason, each.hurts) for each in failed_writes(api.store.view(), api.deps.clock.now())]


def reasons(api: Api, cls: Any, type_: str) -> list[str]:
    """Return the status and reason of this condition, for each object that has it."""
    found = (find_condition(each, type_) for each in api.store.view().list(cls))
    return [f"{each.status} {each.reason}" for each in found if each is not None]


@asynccontextmanager
async def leading(api: Api) -> AsyncIterator[None]:
    """Run the controllers, without the scheduler."""
    admit, deps, store = OwnWriteAdmission(api.deps).admit_plan, api.deps, api.store
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_controllers, store, store, deps.clock, deps.names, Beating(), None, admit)
        yield
        nursery.cancel_scope.cancel()


async def stored_until(api: Api, holds: Callable[[], object]) -> None:
    with trio.fail_after(60):
        async with api.store.watch(api.store.revision) as changes:
            while not holds():
                await anext(changes)


async def allow(api: Api) -> None:
    await api.request("DELETE", f"{CONFIGURATIONS}/validatingadmissionpolicybindings/p")


async def scale(api: Api, replicas: int) -> None:
    body = {"spec": {"replicas": replicas}}
    await api.request("PATCH", f"{DEPLOYMENTS}/web", body, content_type="application/merge-patch+json")


@pytest.mark.parametrize(
    ("operation", "replicas", "reason"), [("CREATE", 3, "FailedCreate"), ("DELETE", 1, "FailedDelete")]
)
async def test_denied_scaling_is_a_replica_failure_until_it_is_allowed(
    api: Api, operation: str, replicas: int, reason: str
) -> None:
    await api.request("POST", DEPLOYMENTS, deployment("web", 2))
    async with leading(api):
        await stored_until(api, lambda: api.store.view().list(Pod))
        await forbid(api, rule(operation, "pods"))
        await scale(api, replicas)
        await stored_until(api, lambda: reasons(api, Deployment, "ReplicaFailure") and events(api, reason))
        assert (
            reasons(api, Deployment, "ReplicaFailure")
            == reasons(api, ReplicaSet, "ReplicaFailure")
            == [f"True {reason}"]
        )
        assert problems(api) == [(reason, "deployment default/web")]
        text = await why(api, "default/deployments/web")
        assert (
            f"cannot {operation.lower()} pods: " in text and "not system:serviceaccount:kube-system:replicaset" in text
        )
        assert "orchestr8 describe validatingadmissionpolicy/p " in text
        await allow(api)
        await stored_until(api, lambda: not reasons(api, Deployment, "ReplicaFailure") and not problems(api))
    assert len(api.store.view().list(Pod)) == replicas


async def test_denied_replica_set_stops_the_deployment_from_progressing(api: Api) -> None:
    await forbid(api, rule("CREATE", "replicasets"))
    await api.request("POST", DEPLOYMENTS, deployment("web", 1))
    async with leading(api):
        await stored_until(api, lambda: problems(api) and reasons(api, Deployment, "Progressing"))
        assert reasons(api, Deployment, "Progressing") == ["False ReplicaSetCreateError"]
        assert "kube-system:deployment-controller" in await why(api, "default/deployments/web")
        await allow(api)
        await stored_until(api, lambda: not problems(api))
    assert reasons(api, Deployment, "Progressing")[0].startswith("True ")


async def test_webhook_that_is_down_is_reported_although_it_blocks_status_updates(api: Api) -> None:
    await api.request("POST", DEPLOYMENTS, deployment("web", 3))
    await create_stateful_set(api)
    body = configuration({"url": "https://127.0.0.1:1/"}, rules=[{**rule("*", "*/*"), "apiGroups": ["apps"]}])
    await api.request("POST", f"{CONFIGURATIONS}/validatingwebhookconfigurations", body)
    expected = {("FailedReconcile", "deployment default/web"), ("FailedCreate", "statefulset default/db")}
    async with leading(api):
        await stored_until(api, lambda: set(problems(api)) == expected)
    for path in ("deployments/web", "statefulsets/db"):
        text = await why(api, f"default/{path}")
        assert "failed calling webhook" in text and "orchestr8 get validatingwebhookconfigurations" in text


async def test_namespace_reports_content_that_may_not_be_deleted(api: Api) -> None:
    type_ = "NamespaceDeletionContentFailure"
    await api.request("POST", "/api/v1/namespaces/other/secrets", {"metadata": {"name": "kept"}})
    await forbid(api, rule("DELETE", "secrets"))
    await api.request("DELETE", "/api/v1/namespaces/other")
    async with leading(api):
        await stored_until(api, lambda: events(api, "FailedDelete") and "True" in str(reasons(api, Namespace, type_)))
        assert reasons(api, Namespace, type_) == ["True ContentDeletionFailed"]
        assert problems(api) == [("FailedDelete", "namespace other/other")]
        text = await why(api, "other/namespaces/other")
        assert "is terminating" in text and "cannot delete its content: " in text and "namespace-controller" in text
        await allow(api)
        await stored_until(api, lambda: api.store.view().get(Namespace, "", "other") is None)
    assert problems(api) == []
