"""Tests of the upstream kube-scheduler and kube-controller-manager against our API."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
import yaml

from tests.cluster.api import is_live, until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import pod, service
from tests.cluster.space import Space
from tests.kubernetes.server import PROGRAM

RBAC = "/apis/rbac.authorization.k8s.io/v1"
MERGE = "application/merge-patch+json"
NOT_SYNCED = re.compile(
    r".*(?:Failed to watch|failed to list|[Uu]nable to sync|timed out waiting|watch ended with error).*"
)


@contextmanager
def account(kubectl: Program, *roles: str) -> Iterator[str]:
    """Yield the kubeconfig of a service account that has these ClusterRoles."""
    config = yaml.safe_load(kubectl.kubeconfig.read_text())
    kubectl("create", "serviceaccount", "program")
    for user in config["users"]:
        user["user"] = {"token": kubectl.out("create", "token", "program").strip()}
    file = kubectl.home / "program.kubeconfig"
    file.write_text(yaml.safe_dump(config))
    who = f"--serviceaccount={kubectl.namespace}:program"
    for role in roles:
        kubectl("create", "clusterrolebinding", f"program-{role}", f"--clusterrole={role}", who)
    yield str(file)
    kubectl("delete", "clusterrolebinding", *(f"program-{role}" for role in roles))


@contextmanager
def running(kubectl: Program, name: str, *arguments: str) -> Iterator[Callable[[], str]]:
    """Run an upstream Kubernetes binary with no listening port, and yield a function that reads its log."""
    log = kubectl.home / f"{name}.log"
    command = ["setpriv", "--pdeathsig", "KILL", str(PROGRAM.with_name(name)), "--secure-port=0", "-v=2", *arguments]
    with (
        log.open("wb") as file,
        subprocess.Popen(command, stdout=file, stderr=file, env={"PATH": "/usr/bin"}) as process,
    ):

        def read_log() -> str:
            assert process.poll() is None, log.read_text()[-3000:]
            return log.read_text()

        try:
            yield read_log
        finally:
            process.kill()


@pytest.mark.program("kube-scheduler", "ran its main job", "as a host process: binds a pod, which then runs")
def test_kube_scheduler_binds_pods_that_select_it(cluster: Cluster, kubectl: Program) -> None:
    here = Space(cluster.api, kubectl.namespace)
    with account(kubectl, "system:kube-scheduler", "system:volume-scheduler") as kubeconfig:
        config = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": kubeconfig},
            "leaderElection": {"resourceNamespace": here.name},
            "profiles": [{"schedulerName": "theirs"}],
        }
        (kubectl.home / "scheduler.yaml").write_text(yaml.safe_dump(config))
        here.create(pod("placed", schedulerName="theirs"))
        with running(kubectl, "kube-scheduler", f"--config={kubectl.home}/scheduler.yaml") as read_log:
            until(
                "kube-scheduler binds the pod",
                read_log,
                holds=lambda log: "Successfully bound pod to node" in log,
                seconds=60,
                step=0.2,
            )
            here.pod_when("placed", "runs", is_live)
            assert NOT_SYNCED.findall(read_log()) == []


@pytest.mark.program("kube-controller-manager", "only started", "as a read-only host process: syncs its informers")
def test_the_controller_manager_syncs_all_its_informers(cluster: Cluster, kubectl: Program) -> None:
    # It gets read-only access, because two controller managers would undo each other's work.
    rules = [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]
    cluster.api.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": "read-all"}, "rules": rules})

    def progress(log: str) -> tuple[set[str], set[str]]:
        waited, synced = (
            set(re.findall(f'"{words}" controller="([^"]+)"', log))
            for words in ("Waiting for caches to sync", "Caches are synced")
        )
        return waited - synced, synced

    with account(kubectl, "read-all") as kubeconfig:
        arguments = (f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--kube-api-qps=200", "--kube-api-burst=200")
        with running(kubectl, "kube-controller-manager", *arguments) as read_log:
            last = {"garbage collector", "resource quota", "deployment", "attach detach", "resource_claim"}
            until(
                "no controller waits for its informers",
                lambda: progress(read_log()),
                holds=lambda seen: not seen[0] and last <= seen[1],
                seconds=60,
                step=0.2,
            )
            assert NOT_SYNCED.findall(read_log()) == []
    kubectl("delete", "clusterrole", "read-all")


@pytest.mark.conformance("ServiceCIDR API")
def test_service_cidr_and_ip_addresses_are_published(cluster: Cluster, kubectl: Program) -> None:
    api, path = cluster.api, "/apis/networking.k8s.io/v1/servicecidrs/kubernetes"
    default = until("the default range exists", lambda: api.get(f"{path}/status"), holds=bool)
    assert default["spec"]["cidrs"][0] == "10.96.0.0/16" and is_live(default)
    patched = api.request("PATCH", path, {"metadata": {"annotations": {"patched": "true"}}}, media_type=MERGE)
    assert patched["metadata"]["annotations"] == {"patched": "true"}
    patched["metadata"]["annotations"] = {"updated": "true"}
    assert api.request("PUT", path, patched)["metadata"]["annotations"] == {"updated": "true"}

    here = Space(api, kubectl.namespace)
    here.create(service("web"))
    row = [here.address("web"), f"services/{here.name}/web"]
    until(
        "the address is listed",
        lambda: [line.split() for line in kubectl.out("get", "ip").splitlines()],
        holds=lambda rows: row in rows,
    )
