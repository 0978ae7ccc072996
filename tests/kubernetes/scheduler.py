"""Run the same manifests through kube-scheduler on kube-apiserver and through our scheduler on an in-memory store."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import trio
import yaml

from orchestr8.api import kinds
from tests.cluster.api import Api, until
from tests.kubernetes.server import PROGRAM, Server
from tests.support.scheduler.cluster import node
from tests.support.scheduler.devices import Manifest, stored
from tests.support.scheduler.loop import scheduler

NODE, NODE_LABELS = "beside", {"rack": "one"}
Get = Callable[[Manifest], Manifest]  # returns the current state of an object
Outcome = Callable[[Get, Manifest], Any]  # returns the scheduling decision for a pod, or None if there is none yet


def for_case(case: str, written: list[Manifest]) -> list[Manifest]:
    """Return the objects with CASE replaced by the case's name, so that cases do not compete for resources."""
    return json.loads(json.dumps(written).replace("CASE", case))


def reason(pod: Manifest) -> str | None:
    """Return why a pod is pending, without the node count and the preemption message."""
    message = next((each.get("message") for each in pod["status"].get("conditions", ())), None)
    bare = re.sub(r'^0/1 nodes are available: (1 )?|^running "\w+" filter plugin: ', "", message or "")
    return re.split(r"\.(?: |$)", bare)[0] or None


@contextmanager
def kube_scheduler(server: Server, directory: Path, namespace: str, objects: list[Manifest]) -> Iterator[Api]:
    """Run kube-scheduler with one node, for the pods of a new namespace.

    It starts after ``objects`` are created, so that it knows all of them.
    """
    api = server.api()
    space = {"name": namespace, "labels": {"resource.kubernetes.io/admin-access": "true"}}
    api.request("POST", "/api/v1/namespaces", {"metadata": space}, timeout_seconds=30)
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": namespace}}
    node_object = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE, "labels": NODE_LABELS}}
    created = [account, {**node_object, "status": {"capacity": {"pods": "100"}}}, *objects]
    for each in created:
        api.request("POST", _path(each), each, timeout_seconds=30)
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": str(server.kubeconfig)},
        "leaderElection": {"leaderElect": False},
        "profiles": [{"schedulerName": namespace}],
    }
    (directory / "config.yaml").write_text(yaml.safe_dump(config))
    program = [str(PROGRAM.with_name("kube-scheduler")), "--secure-port=0", f"--config={directory}/config.yaml"]
    with (
        (directory / "log").open("wb") as log,
        subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *program], stdout=log, stderr=log) as process,
    ):
        try:
            yield api
        finally:
            process.kill()
    for each in (each for each in created if "namespace" not in each["metadata"]):
        own, free = f"{_path(each)}/{each['metadata']['name']}", {"metadata": {"finalizers": None}}
        if each["kind"] == "PersistentVolume":
            api.request("PATCH", own, free, media_type="application/merge-patch+json", timeout_seconds=30)
        api.request("DELETE", own, timeout_seconds=30)


def theirs(api: Api, pods: Sequence[Manifest], outcome: Outcome) -> list[Any]:
    """Create the pods one by one, and return kube-scheduler's decision for each."""

    def get(written: Manifest) -> Manifest:
        return api.get(f"{_path(written)}/{written['metadata']['name']}")

    outcomes = []
    for pod in pods:
        # No controller is running to remove the node's not-ready taint.
        spec = {**pod["spec"], "schedulerName": pod["metadata"]["namespace"], "tolerations": [{"operator": "Exists"}]}
        api.request("POST", _path(pod), {**pod, "spec": spec}, timeout_seconds=30)
        outcomes.append(until("kube-scheduler has decided", partial(outcome, get, pod), holds=bool, seconds=60))
    return outcomes


async def ours(objects: Sequence[Manifest], pods: Sequence[Manifest], outcome: Outcome) -> list[Any]:
    """Like ``theirs``, for our scheduler. Requires an autojump clock."""
    async with scheduler(node(NODE, labels=NODE_LABELS), *map(stored, objects)) as store:

        def get(written: Manifest) -> Manifest:
            found = store.view().stored(written["kind"], written["metadata"]["namespace"], written["metadata"]["name"])
            assert found is not None
            return json.loads(found.json)

        outcomes = []
        for pod in pods:
            store.put(stored(pod))
            await trio.sleep(1)
            outcomes.append(outcome(get, pod))
    return outcomes


def _path(written: Manifest) -> str:
    root = "/api/v1" if written["apiVersion"] == "v1" else f"/apis/{written['apiVersion']}"
    space = f"/namespaces/{written['metadata']['namespace']}" if "namespace" in written["metadata"] else ""
    return f"{root}{space}/{kinds.by_name(written['kind']).plural}"
