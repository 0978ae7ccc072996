"""Tests that compare whatif predictions with what the leader's real loops then do."""

import json

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.manifests import yaml_values
from orchestr8.master.whatif.simulation import Trial
from tests.support.apiserver import samples
from tests.support.apiserver.object_paths import role_binding
from tests.support.whatif.fixtures import ANN, VIEWER, WHATIF

MERGE = "application/merge-patch+json"


def workload(name="web", replicas=2, cpu="1", kind="Deployment", spec=None, **pod_spec):
    document = samples.deployment(name, replicas) | {"kind": kind}
    template = document["spec"]["template"]["spec"]
    template["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
    template |= pod_spec
    document["spec"] |= spec or {}
    if kind == "DaemonSet":
        del document["spec"]["replicas"]
    return document


def service(name="web"):
    return samples.service(name, selector={"app": name})


def budget(needed, name="web"):
    spec = {"minAvailable": needed, "selector": {"matchLabels": {"app": name}}}
    return {"kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec}


def fates(outcome):
    return sorted((each["owner"].rpartition("/")[2], each["fate"], each["node"]) for each in outcome["pods"])


async def really_drain(live, name):
    await live.request("PATCH", f"/api/v1/nodes/{name}", {"spec": {"unschedulable": True}}, content_type=MERGE)
    leaving = [pod.metadata for pod in live.store.view().pods_on(name) if pod.metadata.labels["app"] != "agent"]
    for _ in range(len(leaving)):
        for pod in leaving:
            await live.call("POST", f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}/eviction", {})
        await live.rest()


async def test_drain_matches_the_prediction_and_pending_pods_have_remedies(live, autojump_clock):
    live.add_nodes("w1", cpu="8")
    # On w3, db would take the capacity of a web pod, and the result would depend on which is scheduled first.
    not_w3 = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "NotIn", "values": ["w3"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [not_w3]}}}
    db = workload("db", 1, affinity=affinity)
    await live.create(workload("web", 3, "2"), db, service("db"), service("web"), samples.pod("bare"))
    live.add_nodes("w2", cpu="3")
    live.add_nodes("w3", cpu="2")
    await live.create(workload("agent", cpu="0", kind="DaemonSet"))
    outcome = await live.whatif("drain", nodes=["w1"])
    assert [each["fate"] for each in outcome["pods"]] == ["waits", "ends", "moves", "moves", "moves"]
    waiting, bare = outcome["pods"][:2]
    assert "2 Insufficient cpu" in waiting["reason"]
    assert waiting["remedies"] and all("w1" not in each and "cpu" in each for each in waiting["remedies"])
    assert (bare["name"], bare["reason"]) == ("bare", "no controller re-creates it, so the drain needs --force")
    assert [tuple(each.values()) for each in outcome["services"]] == [("default", "db", 1, 1), ("default", "web", 3, 2)]
    assert outcome["harmful"] and outcome["complete"] and not outcome["partial"]
    foreseen = live.foreseen(outcome)
    await really_drain(live, "w1")
    assert live.placement() == foreseen


async def test_drain_skips_the_proxy_pod(live, autojump_clock):
    live.add_nodes("w1")
    proxy = samples.pod("proxy")
    proxy["metadata"]["labels"] = {PROXY_LABEL: "other"}
    await live.create(proxy, namespace="kube-system")
    assert [pod.metadata.name for pod in live.store.view().pods_on("w1")] == ["proxy"]
    assert (await live.whatif("drain", nodes=["w1"]))["pods"] == []


async def test_drain_reports_local_data_and_jobs(live, autojump_clock):
    live.add_nodes("w1")
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}
    job = {"kind": "Job", "metadata": {"name": "job"}, "spec": {"activeDeadlineSeconds": 99}}
    job["spec"]["template"] = {"spec": samples.pod(restartPolicy="Never")["spec"]}
    cache = workload("cache", 1, volumes=[{"name": "tmp", "emptyDir": {}}])
    await live.create(workload("db", 1, kind="StatefulSet", spec=claims), cache, job)
    live.add_nodes("w2")
    await live.rest()
    outcome = await live.whatif("drain", nodes=["w1"])
    assert fates(outcome) == [("cache", "moves", "w2"), ("db", "waits", ""), ("job", "moves", "w2")]
    assert outcome["pods"][0]["remedies"] == [
        "the pod's data were on w2 (orchestr8 volume move CLAIM -n NAMESPACE --to w2 --stop-pods)"
    ]
    assert outcome["pods"][0]["reason"].endswith(
        "1 node(s) had volume node affinity conflict, 1 node(s) were unschedulable."
    )
    assert "--delete-emptydir-data" in outcome["pods"][1]["reason"]


@pytest.mark.parametrize(("needed", "room", "moved"), [(1, "4", 3), (2, "4", 3), (3, "4", 0), (2, "1", 1)])
async def test_a_budget_slows_a_drain_or_blocks_it(live, autojump_clock, needed, room, moved):
    live.add_nodes("w1")
    await live.create(workload(replicas=3), service(), budget(needed))
    live.add_nodes("w2", cpu=room)
    await live.rest()
    outcome = await live.whatif("drain", nodes=["w1"])
    assert sum(each["fate"] == "moves" for each in outcome["pods"]) == moved
    assert [each["blocks"] for each in outcome["budgets"]] == [moved < 3]
    assert outcome["harmful"] == (moved < 3)
    assert not outcome["services"]
    assert any("budget default/web" in each["waitsFor"] + each["reason"] for each in outcome["pods"])
    foreseen = live.foreseen(outcome)
    await really_drain(live, "w1")
    assert live.placement() == foreseen


async def test_node_loss_matches_the_prediction_and_stateful_pods_stay(live, autojump_clock):
    live.add_nodes("w1")
    patient = [{"operator": "Exists"}]
    await live.create(workload(), workload("db", 1, kind="StatefulSet"), workload("old", 1, tolerations=patient))
    live.add_nodes("w2", "w3")
    await live.create(service(), service("db"))
    outcome = await live.whatif("lose", nodes=["w1"])
    assert fates(outcome) == [("db", "stays", ""), ("old", "stays", ""), ("web", "moves", "w2"), ("web", "moves", "w3")]
    assert "orchestr8 node fence w1" in outcome["pods"][0]["reason"] and "tolerates" in outcome["pods"][1]["reason"]
    assert {each["name"]: each["after"] for each in outcome["services"]} == {"db": 0, "web": 2}
    foreseen = live.foreseen(outcome)
    live.dead_since["w1"] = trio.current_time()
    await live.rest(30)
    del foreseen["db", "w1"]  # the pod is terminating, but its lost node never confirms that
    assert live.placement() == foreseen


@pytest.mark.parametrize(
    ("lost", "words"), [(["w1", "w2"], "More than half of the nodes"), (["w1", "m1"], "no quorum")]
)
async def test_nothing_is_replaced_when_most_nodes_or_masters_are_lost(live, autojump_clock, lost, words):
    live.add_nodes("w1")
    await live.create(workload(replicas=1), service())
    live.add_nodes("w2", "w3")
    await live.rest()
    outcome = await live.whatif("lose", nodes=lost)
    assert fates(outcome) == [("web", "stays", "")]
    assert words in outcome["notes"][0]
    assert [each["after"] for each in outcome["services"]] == [0]


async def test_scale_up_with_preemption_and_quota_matches_the_prediction(live, autojump_clock):
    live.add_nodes("w1", "w2", cpu="2")
    high = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
    quota = {"kind": "ResourceQuota", "metadata": {"name": "q"}, "spec": {"hard": {"pods": "3"}}}
    await live.create(workload("low", 2), namespace="other")
    await live.create(high, quota, workload(replicas=1, priorityClassName="high"))
    outcome = await live.whatif("add", replicas=20, name="web")
    assert [each[:2] for each in fates(outcome)] == [("low", "waits"), ("web", "starts"), ("web", "starts")]
    assert "exceeded quota: q" in outcome["refusals"][0]["reason"]
    assert outcome["pods"][1]["name"].endswith("-*")
    foreseen = live.foreseen(outcome)
    await live.request("PATCH", f"{samples.DEPLOYMENTS}/web", {"spec": {"replicas": 21}}, content_type=MERGE)
    await live.rest()
    assert live.placement() == foreseen


@pytest.mark.parametrize(
    ("spec", "cpu", "expected", "gaps"),
    [
        ({"minReadySeconds": 100}, "500m", ["moves", "moves"], 0),
        ({"strategy": {"type": "Recreate"}}, "500m", ["moves", "moves"], 1),
        ({}, "9", ["waits"], 0),
    ],
)
async def test_rollout_matches_the_prediction(live, autojump_clock, spec, cpu, expected, gaps):
    live.add_nodes("w1")
    await live.create(workload(spec=spec), service())
    await live.rest(100)
    changed = workload(cpu=cpu, spec=spec)
    outcome = await live.whatif("apply", objects=[changed])
    assert [each["fate"] for each in outcome["pods"]] == expected
    assert ([each["result"] for each in outcome["objects"]], len(outcome["services"])) == (["configured"], gaps)
    foreseen = live.foreseen(outcome)
    await live.request("PUT", f"{samples.DEPLOYMENTS}/web", changed)
    await live.rest(250)
    assert live.placement() == foreseen


async def test_apply_handles_dependent_objects_and_reports_rejected_ones(live, autojump_clock):
    live.add_nodes("w1")
    await live.rest()
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}}
    odd = [samples.config_map("a/b"), samples.config_map() | {"kind": "Nope"}, samples.config_map() | {"dta": {}}]
    text = "---\n".join(map(yaml_values.dump, [namespace, workload(), service(), service("typo"), *odd]))
    outcome = await live.whatif("apply", text=text, namespace="new")
    assert [each["result"] for each in outcome["objects"]] == ["created"] * 4 + ["refused"] * 3
    assert 'unknown field "dta"' in outcome["objects"][-1]["reason"]
    assert fates(outcome) == [("web", "starts", "w1")] * 2
    assert [each["name"] for each in outcome["services"]] == ["typo"]


async def test_result_is_limited_to_the_callers_permissions(live, autojump_clock):
    live.add_nodes("vault", cpu="2")
    high = {"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}
    await live.create(workload("hidden", 1), service("hidden"), namespace="other")
    await live.create(high, role_binding("ann", "edit"), workload(replicas=1, priorityClassName="high"))
    assert "hidden" in json.dumps(await live.whatif("add", VIEWER, replicas=2, name="web"))
    own = await live.whatif("add", ANN, replicas=2, name="web")
    assert "hidden" not in json.dumps(own) and own["partial"]
    assert [(each["fate"], each["remedies"]) for each in own["pods"]] == [("waits", []), ("starts", [])]
    assert own["summary"] == "1 pod would be unschedulable, 1 pod would start"
    for question in (
        {"action": "drain", "nodes": ["vault"]},
        {"action": "lose", "nodes": ["m1"]},
        {"action": "add", "replicas": 1, "name": "hidden", "namespace": "other"},
        {"action": "add", "replicas": 1, "name": "absent", "namespace": "other"},
    ):
        assert (await live.call("POST", WHATIF, question, who=ANN)).status == 403
    for who, namespace in ((ANN, "other"), (VIEWER, "default")):
        outcome = await live.whatif("apply", who, objects=[workload("new")], namespace=namespace)
        assert "forbidden" in outcome["objects"][0]["reason"] and not outcome["pods"]


@pytest.mark.parametrize(
    ("question", "status", "words"),
    [
        ({"action": "drain", "nodes": ["w9"]}, 404, 'nodes "w9" not found'),
        ({"action": "drain", "nodes": []}, 400, "$.nodes"),
        ({"action": "add", "replicas": 0, "name": "web"}, 400, "$.replicas"),
        ({"action": "add", "replicas": 1, "name": "web"}, 404, '"web" in namespace "default"'),
        ({"action": "add", "replicas": 1, "name": "web", "kind": "Job"}, 400, "has no replicas"),
        ({"action": "apply", "text": "a: 1\n\tb: 2"}, 400, "manifest:2"),
        ({"action": "apply"}, 400, "0 objects"),
        ({"action": "boil"}, 400, "$.action"),
    ],
)
async def test_invalid_request_is_rejected_with_a_message(live, autojump_clock, question, status, words):
    answer = await live.call("POST", WHATIF, question)
    assert answer.status == status and words in answer.value["message"]


async def test_write_limit_gives_a_partial_result_and_excess_requests_get_429(
    live, autojump_clock, monkeypatch, nursery
):
    monkeypatch.setattr(limits, "WHATIF_WRITES", 20)
    live.add_nodes("w1")
    await live.create(workload(replicas=0, cpu="0"))
    answers = []

    async def ask():
        answers.append(await live.call("POST", WHATIF, {"action": "add", "replicas": 100, "name": "web"}))

    for _ in range(limits.WHATIF_PER_USER + 1):
        nursery.start_soon(ask)
    await live.rest(1)
    assert [each.status for each in answers] == [429] + [200] * limits.WHATIF_PER_USER
    assert not answers[-1].value["complete"] and "is incomplete" in answers[-1].value["notes"][0]


async def test_timeout_gives_a_partial_result_and_does_not_block_other_users(
    live, autojump_clock, monkeypatch, nursery
):
    live.add_nodes("w1")
    await live.create(workload(replicas=0, cpu="0"))
    propose, answers = Trial.propose, []

    async def slowly(trial, txn):
        await trio.sleep(2)
        return await propose(trial, txn)

    async def ask(replicas, who=None):
        answers.append(await live.whatif("add", who, replicas=replicas, name="web"))

    monkeypatch.setattr(Trial, "propose", slowly)
    for _ in range(2):
        nursery.start_soon(ask, 30)
    await live.rest(1)
    assert (await live.whatif("apply", VIEWER, objects=[samples.config_map("a")]))["complete"] and not answers
    await live.rest(limits.WHATIF_SECONDS)
    (answer,) = answers
    assert not answer["complete"] and answer["harmful"] and answer["pods"] and "is incomplete" in answer["notes"][0]
