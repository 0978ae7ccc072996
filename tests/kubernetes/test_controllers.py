"""Compare our StatefulSet controller and certificate signer with those of kube-controller-manager."""

from __future__ import annotations

import base64
import datetime as dt
import subprocess
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.controllers.workloads.statefulset import decide
from orchestr8.pki import certificates
from tests.cluster.api import until
from tests.kubernetes.comparison import MERGE, Kubernetes, ServerPair
from tests.kubernetes.server import PROGRAM, Server
from tests.support.apiserver.certificates import APPROVED, PATH, asks
from tests.support.controllers.cluster import World, template
from tests.support.controllers.statefulset import DB, stateful_set

SETS, PODS = "/apis/apps/v1/namespaces/default/statefulsets", "/api/v1/namespaces/default/pods"
NEW_IMAGE, NO_PODS = {"template": template("web:2")}, {"replicas": 0}


@pytest.fixture(scope="module", autouse=True)
def controller_manager(kubernetes_server: Server) -> Iterator[None]:
    directory = kubernetes_server.kubeconfig.parent
    command = [
        *("setpriv", "--pdeathsig", "KILL", str(PROGRAM.with_name("kube-controller-manager"))),
        *(f"--kubeconfig={kubernetes_server.kubeconfig}", "--secure-port=0", "--leader-elect=false"),
        *("--controllers=statefulset,csrsigning", "--kube-api-qps=500"),
        *(f"--cluster-signing-cert-file={directory}/ca.crt", f"--cluster-signing-key-file={directory}/ca.key"),
    ]
    with (
        (directory / "kube-controller-manager.log").open("wb") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as process,
    ):
        try:
            yield
        finally:
            process.kill()


def pod_status(phase: str, *, ready: bool) -> dict[str, Any]:
    return {"status": {"phase": phase, "conditions": [{"type": "Ready", "status": str(ready)}]}}


def deleted_by_kubernetes(kubernetes: Kubernetes, name: str, broken: list[int], phase: str, change: Any) -> list[int]:
    """Start three pods, break some of them, change the spec, and return the ordinals of the deleted pods."""

    def wait_for(field: str, value: int) -> None:
        status = partial(kubernetes.ask, "GET", f"{SETS}/{name}")
        until(f"{field} is {value}", status, holds=lambda each: each.value["status"].get(field) == value, seconds=60)

    def set_status(number: int, status: dict[str, Any]) -> Any:
        patch = partial(kubernetes.ask, "PATCH", f"{PODS}/{name}-{number}/status", status, MERGE)
        return until("the pod exists", patch, holds=lambda each: each.is_success, seconds=60).value["metadata"]["uid"]

    assert kubernetes.ask("POST", SETS, {**codec.to_builtins(stateful_set()), "metadata": {"name": name}}).is_success
    try:
        uids = [set_status(number, pod_status("Running", ready=True)) for number in range(3)]
        wait_for("readyReplicas", 3)
        for number in broken:
            set_status(number, pod_status(phase, ready=False))
        wait_for("readyReplicas", 3 - len(broken))
        spec = codec.to_builtins(stateful_set(**change))["spec"]
        assert kubernetes.ask("PATCH", f"{SETS}/{name}", {"spec": spec}, MERGE).is_success
        wait_for("observedGeneration", 2)
        left = {each["metadata"]["uid"] for each in kubernetes.ask("GET", PODS).value["items"]}
        return [number for number, uid in enumerate(uids) if uid not in left]
    finally:
        kubernetes.ask("DELETE", f"{SETS}/{name}")
        for number in range(3):
            kubernetes.ask("DELETE", f"{PODS}/{name}-{number}")


def deleted_by_us(broken: list[int], phase: str, change: Any) -> list[int]:
    world = World()
    world.put(stateful_set())
    uids = []
    for number in range(3):
        world.settle(decide, DB)
        uids.append(world.set_ready(world.get(Pod, f"db-{number}")).metadata.uid)
    world.settle(decide, DB)
    for number in broken:
        world.change(world.get(Pod, f"db-{number}"), status={"phase": phase, "conditions": ()})
    world.change(world.get(StatefulSet, "db"), spec=change)
    world.settle(decide, DB)
    left = {pod.metadata.uid for pod in world.list(Pod)}
    return [number for number, uid in enumerate(uids) if uid not in left]


@pytest.mark.parametrize("phase", ["Pending", "Running"])
def test_stateful_set_waits_for_a_pending_or_crashing_pod(kubernetes: Kubernetes, phase: str) -> None:
    cases = (([], NEW_IMAGE, [2]), ([1], NEW_IMAGE, []), ([2], NEW_IMAGE, []), ([1, 2], NO_PODS, []))
    for index, (broken, change, deleted) in enumerate(cases):
        assert deleted_by_kubernetes(kubernetes, f"waits-{phase.lower()}{index}", broken, phase, change) == deleted
        assert deleted_by_us(broken, phase, change) == deleted


async def test_signed_certificate_is_backdated_by_five_minutes(both: ServerPair) -> None:
    def lifetime(request: dict[str, Any]) -> dt.timedelta:
        issued = certificates.read(base64.b64decode(request["status"]["certificate"]))
        return issued.not_after - issued.not_before

    await both.ask("POST", PATH, {**asks(expirationSeconds=3_600), "metadata": {"name": "backdated"}})
    _, ours = await both.ask("PATCH", f"{PATH}/backdated/approval", {"status": {"conditions": [APPROVED]}}, MERGE)
    get = partial(both.kubernetes.ask, "GET", f"{PATH}/backdated")
    theirs = until("the request is signed", get, holds=lambda each: "certificate" in each.value["status"], seconds=60)
    assert lifetime(ours.value) == lifetime(theirs.value) == dt.timedelta(minutes=65)
