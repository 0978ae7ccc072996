import trio

from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.history import recorder
from orchestr8.master.history.rollouts import rollouts
from tests.support.history.cluster import ANN, BOB, DEPLOYMENTS, VIEWER, deployment

WEB = "deployments.apps/default/web"
SHOWN = ("type", "reason", "name", "message")


def pod(name="web-5f-x", node=None, ready=False, container=None):
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name[:-2], "uid": "u", "controller": True}
    metadata = {"name": name, "namespace": "default", "labels": {"pod-template-hash": "5f"}, "ownerReferences": [owner]}
    status = {
        "conditions": [{"type": "Ready", "status": str(ready)}],
        "containerStatuses": [{"name": "web", **(container or {})}],
    }
    return {"kind": "Pod", "metadata": metadata, "spec": {"nodeName": node}, "status": status}


def event(reason, message, count=1, about=("Pod", "default", "web-5f-x")):
    return {
        "kind": "Event",
        "metadata": {"name": reason, "namespace": "default"},
        "involvedObject": dict(zip(("kind", "namespace", "name"), about, strict=True)),
        "reason": reason,
        "message": message,
        "count": count,
        "type": "Warning",
        "source": {"host": "w1"},
    }


def node(**conditions):
    status = {"conditions": [{"type": name, "status": value} for name, value in conditions.items()]}
    return {"kind": "Node", "metadata": {"name": "w1"}, "status": status}


async def test_timeline_filters_by_workload_node_and_namespace(api):
    api.write(node(Ready="True"))
    await api.request("POST", DEPLOYMENTS, deployment(), who=ANN)
    api.write(pod("other-5f-y", node="w2"))
    api.write(pod())
    api.write(pod(node="w1"))
    api.write(event("Started", "Started container web"))
    api.write(pod(node="w1", ready=True))
    for count in range(1, 6):
        api.write(event("Unhealthy", "Liveness probe failed", count))
    ended = {"terminated": {"exitCode": 137, "reason": "OOMKilled", "containerID": "c1"}}
    api.write(pod(node="w1", container={"state": ended}))
    api.write(pod(node="w1", container={"state": {"waiting": {}}, "lastState": ended}))
    api.write(pod(node="w1", container={"state": {"running": {}}, "lastState": ended, "restartCount": 1}))
    api.write(node(Ready="Unknown", DiskPressure="True", PIDPressure="False", HostFitsPods="True"))
    api.remove("Pod", "default", "web-5f-x")

    created, joined = ("change", "Created", "web", ""), ("normal", "Joined", "w1", "the node joined the cluster")
    of_pod = [
        ("normal", "Placed", "web-5f-x", "scheduled on w1"),
        ("normal", "Ready", "web-5f-x", "ready"),
        ("warning", "Unhealthy", "web-5f-x", "Liveness probe failed"),
        ("warning", "Unhealthy", "web-5f-x", "Liveness probe failed (2 times)"),
        ("warning", "Unhealthy", "web-5f-x", "Liveness probe failed (4 times)"),
        ("warning", "Exited", "web-5f-x", "web exited with code 137 (OOMKilled); not ready"),
        ("normal", "Restarted", "web-5f-x", "web was restarted (restart 1)"),
    ]
    deleted, lost = ("normal", "Deleted", "web-5f-x", ""), ("warning", "NotReady", "w1", "DiskPressure is True")
    other = ("normal", "Placed", "other-5f-y", "scheduled on w2")
    assert await api.lines("timeline", WEB, SHOWN) == [created, *of_pod, deleted]
    assert await api.lines("timeline", "pod/default/web-5f-x", SHOWN) == [*of_pod, deleted]
    assert await api.lines("timeline", "node//w1", SHOWN, who=VIEWER) == [joined, *of_pod, lost, deleted]
    assert await api.lines("timeline", "", SHOWN, namespace="default") == [created, other, *of_pod, deleted]
    assert await api.lines("timeline", WEB, SHOWN, only="warnings") == of_pod[2:6]

    await api.grant("bob", "view", "other")
    assert await api.lines("timeline", who=BOB) == []
    assert (await api.history_call("timeline", "node//w1", who=BOB)).status == 403

    whole, first = await api.read("timeline", WEB), await api.read("timeline", WEB, limit=4)
    rest = await api.read("timeline", WEB, before=first["next"])
    assert (first["entries"] + rest["entries"], rest["next"]) == (whole["entries"], None)
    assert await api.lines("timeline", WEB, after=whole["revision"]) == []
    api.write(pod("web-5f-z", node="w1"))
    assert await api.lines("timeline", WEB, ["name"], after=whole["revision"]) == [("web-5f-z",)]


async def test_rollouts_record_author_and_healthy_time(api, autojump_clock):
    async def report(available, seconds):
        live = await api.request("GET", f"{DEPLOYMENTS}/web")
        status = {"replicas": 2, "updatedReplicas": 2, "availableReplicas": available}
        api.write({**live, "status": {**status, "observedGeneration": live["metadata"]["generation"]}})
        await trio.sleep(seconds)

    await api.request("POST", DEPLOYMENTS, deployment(), who=ANN)
    for available, seconds in ((2, 100), (1, 7), (2, 20)):
        await report(available, seconds)
    await api.request("PUT", f"{DEPLOYMENTS}/web", deployment(image="broken"))
    await report(0, 50)
    await api.revert(WEB)
    await report(2, 5)

    live = api.store.view().get(Deployment, "default", "web")
    await api.history.catch_up()
    found = rollouts(api.history.revisions, api.history.notes, live, api.deps.clock.now())
    assert [(each.template.spec.containers[0].image, each.author, round(each.healthy_seconds)) for each in found] == [
        ("nginx:1", "ann", 120),
        ("broken", "kubernetes-admin", 0),
        ("nginx:1", "ann", 5),
    ]
    assert ("Degraded", "", "1 of 2 pods are available") in await api.lines("timeline", WEB)


async def test_exception_while_recording_skips_only_that_entry(api, monkeypatch, unexpected_errors):
    monkeypatch.setattr(recorder, "note_of", lambda change: 1 / 0 if change.key.name == "odd" else None)
    for name in ("odd", "web"):
        await api.request("POST", DEPLOYMENTS, deployment(name))
    assert await api.lines("timeline", fields=["name"]) == [("web",)]
    assert unexpected_errors.take() == ["recording a write in the history"]
