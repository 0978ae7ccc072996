"""Tests of clusters that mix this version with the last release.

Masters are upgraded and downgraded one at a time under load, and pods keep running while their worker changes version.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

from tests.cluster import containers
from tests.cluster.api import is_live, until
from tests.cluster.cluster import API_PORT, ORCHESTR8, Cluster
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import NAMES, WORKERS
from tests.cluster.ingress.conftest import SETTINGS, settings
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.inside import entered
from tests.cluster.manifests import container, pod, stateful_set
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, inside, mount, of_claim
from tests.support.cli.released import VERSION, released_program
from tests.support.cluster.ingress.ingress import ingress, wait_for_response

_ENCODED = "aHVudGVyMg=="
_INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"


def test_rolling_upgrade_under_load_and_downgrade_of_one_master(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    old = released_program(tmp_path / "release")
    with lab_of(*NAMES, *WORKERS) as lab, Cluster(lab, NAMES, WORKERS) as cluster:
        cluster.programs = dict.fromkeys([*NAMES, *WORKERS], old)
        cluster.start_masters()
        cluster.start_workers()
        cluster.api.request("POST", _INGRESSES, ingress("old", ("old.lab", "/", "none")))
        cluster.api.request("POST", SETTINGS, settings(enabled=True))
        kept = _backup(cluster)
        cluster.cli("create", "secret", "generic", "old", "--from-literal=password=hunter2")
        _wait_served(lab, "old.lab")
        with under_load(cluster, "29 rolling upgrade and back") as load:
            load.fault_begins()
            # Upgrade the leader last, so that new masters follow an old leader until then.
            leader = cluster.leader()
            for name in [*(each for each in NAMES if each != leader), leader]:
                _restart(cluster, name, "master", [ORCHESTR8])
                load.wait_for_writes()
            # Downgrade one follower, so that an old master follows a new leader.
            back = next(name for name in NAMES if name != cluster.leader())
            _restart(cluster, back, "master", old)
            load.wait_for_writes()
            load.fault_ends(f"three masters upgraded from {VERSION}, {back} put back")
        assert len(load.result.changes) <= 2, "only the leader's restart may change the leader"
        cluster.api.request("POST", _INGRESSES, ingress("new", ("new.lab", "/", "none")))
        _wait_served(lab, "new.lab")  # by an old worker
        _restart(cluster, "w1", "worker", [ORCHESTR8])
        _restart(cluster, back, "master", [ORCHESTR8])
        cluster.wait_nodes()
        _wait_served(lab, "old.lab")
        _wait_served(lab, "new.lab")
        assert cluster.api.get("/api/v1/namespaces/default/secrets/old")["data"] == {"password": _ENCODED}
        assert "restored to" in _restore(cluster, *kept)


def test_upgrade_from_the_last_release_keeps_pods_and_volumes(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    old = released_program(tmp_path / "release")
    with lab_of(*NAMES, *WORKERS, registry=True) as lab, Cluster(lab, NAMES, WORKERS) as cluster:
        registry.start(lab)
        cluster.programs = dict.fromkeys([*NAMES, *WORKERS], old)
        cluster.start_masters()
        cluster.start_workers()
        here, w1 = Space(cluster.api, "default"), lab["w1"]
        here.create(pod("limited", container(), container(name="other"), resources={"limits": {"memory": "64Mi"}}))
        before = here.pod_when("limited", "runs", is_live)
        running = containers.running(w1, before)
        main = container(volumeMounts=[mount("data", "/data")])
        here.create(
            claim("data", "64Mi"), stateful_set("db", replicas=1, containers=[main], volumes=[of_claim("data")])
        )

        def in_database(script: str) -> str:
            return until(
                "db-0 runs", lambda: inside(cluster, here, "db-0", script, check=False), holds=bool, seconds=60
            )

        in_database("echo released | tee /data/row")
        cluster.cli("volume", "backup", "data", "-o", str(tmp_path / "data.tar"))

        # A new worker under old masters, then masters of both versions, then an old worker under new masters.
        steps = [("w1", "worker", [ORCHESTR8]), *((name, "master", [ORCHESTR8]) for name in NAMES)]
        for number, step in enumerate([*steps, ("w1", "worker", old), steps[0]]):
            _restart(cluster, *step)
            cluster.wait_nodes()
            here.create_with_retry(pod(f"step-{number}"))
            here.pod_when(f"step-{number}", "runs", is_live)
            assert in_database("cat /data/row") == "released"
            if step == ("w1", "worker", old):
                in_database("echo damaged | tee /data/row")
                cluster.cli("volume", "restore", "data", str(tmp_path / "data.tar"), "--yes", timeout_seconds=180)
                assert in_database("cat /data/row") == "released"
        assert containers.running(w1, before) == running
        cluster.cli("volume", "move", "data", "--class", "disk", "--stop-pods", timeout_seconds=180)
        assert in_database("cat /data/row") == "released"

        # The release adopts a pod that this version has started.
        here.create(pod("later", nodeName="w1"))
        later = here.pod_when("later", "runs", is_live)
        running = containers.running(w1, later)
        _restart(cluster, "w1", "worker", old)
        here.create(pod("last", nodeName="w1"))
        here.pod_when("last", "runs", is_live)
        assert containers.running(w1, later) == running


def _wait_served(lab: Lab, host: str) -> None:
    """Wait for the 503 of an Ingress without a Service. Without the Ingress, the status would be 404."""
    with entered(lab.segment):
        wait_for_response(lab["w1"].ip, host, status=503)


def _backup(cluster: Cluster) -> tuple[str, str]:
    """Return a master and its newest automatic backup."""

    def newest() -> list[tuple[str, str]]:
        by_master = cluster.api.get("/orchestr8/v1/backups")["masters"]
        return [(each["master"], each["entries"][0]["name"]) for each in by_master if each["entries"]]

    return until("a master has a backup", newest, holds=bool, seconds=60)[0]


def _restore(cluster: Cluster, master: str, backup: str) -> str:
    """Restore the backup through ``master``, and return the CLI's output."""
    host, file = cluster.lab[master], cluster.lab.directory / "alone.kubeconfig"
    file.write_text(host.run([ORCHESTR8, "kubeconfig", f"--server=https://{host.ip}:{API_PORT}"]).stdout)
    command = f"KUBECONFIG={file} HOME={cluster.lab.directory} {ORCHESTR8} backup restore {backup} --yes 2>&1 || true"
    return cluster.lab.outside(["sh", "-c", command])


def _restart(cluster: Cluster, name: str, role: str, program: list[str]) -> None:
    cluster.stop(name, role)
    cluster.programs[name] = program
    (cluster.start_master if role == "master" else cluster.start_worker)(name)
    cluster.wait_masters()
