"""Tests of clusters that mix this version with an earlier one.

Masters are upgraded and downgraded one at a time under load. This version reads the previous version's data and
backups. A worker of the previous version keeps its Caddy until it is upgraded.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.cluster import containers
from tests.cluster.api import Refused, is_live, until
from tests.cluster.cluster import API_PORT, ORCHESTR8, Cluster
from tests.cluster.faults import previous
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import NAMES, WORKERS
from tests.cluster.ingress.conftest import SETTINGS, settings
from tests.cluster.lab import Lab, LabFailed, cgroups, registry
from tests.cluster.lab.inside import entered
from tests.cluster.manifests import container, pod, stateful_set
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, gone, inside, mount, of_claim
from tests.support.cluster.ingress.ingress import ingress, proxy_on, wait_for_response, without_haproxy

_ENCODED = "aHVudGVyMg=="
_INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
# Runs this version without the ten minutes during which it keeps its files readable by the previous version.
_WITHOUT_WAY_BACK = "from orchestr8 import limits, __main__; limits.LEVEL_SETTLE_SECONDS = 0; __main__.main()"


def test_rolling_upgrade_under_load_and_downgrade_of_one_master(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    old = previous.unpacked(tmp_path / "previous")
    with lab_of(*NAMES, *WORKERS) as lab, Cluster(lab, NAMES, WORKERS) as cluster:
        cluster.programs = dict.fromkeys([*NAMES, *WORKERS], old)
        cluster.start_masters()
        cluster.start_workers()
        # The Ingress comes first, because the release's Caddy can miss a change that is made while it starts.
        cluster.api.request("POST", _INGRESSES, ingress("old", ("old.lab", "/", "none")))
        cluster.api.request("POST", SETTINGS, settings(enabled=True))
        kept = _backup(cluster)
        cluster.cli("create", "secret", "generic", "old", "--from-literal=password=hunter2")
        until(
            "every master stores the secret unencrypted",
            lambda: [_files_with_the_secret(cluster, name) for name in NAMES],
            holds=all,
        )
        _wait_served(lab, "old.lab")
        caddy = until("Caddy runs", lambda: proxy_on(cluster, "w1").get("containerID"), holds=bool)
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
            load.fault_ends(f"three masters upgraded from {previous.BASELINE[:7]}, {back} put back")
        assert len(load.result.changes) <= 2, "only the leader's restart may change the leader"
        newer, older = next(name for name in NAMES if name != back), {back, *WORKERS}
        until("doctor names the older hosts", lambda: _not_checked(cluster, newer), holds=lambda names: names == older)
        cluster.api.request("POST", _INGRESSES, ingress("new", ("new.lab", "/", "none")))
        _wait_served(lab, "old.lab")
        # Caddy cannot require a login, so it must close the host. It ignores other new Ingresses, with 404.
        private = ingress("private", ("private.lab", "/", "none"))
        private["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/auth-url": "http://sso.default.svc/"}
        cluster.api.request("POST", _INGRESSES, private)
        _wait_served(lab, "private.lab")
        assert proxy_on(cluster, "w1")["containerID"] == caddy, "Caddy was restarted"
        assert without_haproxy(cluster.api.at(lab[newer].ip)) == ["node w1"]
        # An old worker does not announce its restart, so its node may briefly be NotReady.
        _restart(cluster, "w1", "worker", [ORCHESTR8])
        upgraded = next(name for name in NAMES if name != back)
        for path, body in (("rotate", {}), ("revoke", {"name": "jo"})):
            with pytest.raises(Refused, match=f"older version: upgrade {back}$"):
                cluster.api.at(cluster.lab[upgraded].ip).request(
                    "POST", f"/orchestr8/v1/certificates/{path}", body, timeout_seconds=30
                )
        _restart(cluster, back, "master", [sys.executable, "-c", _WITHOUT_WAY_BACK])
        cluster.wait_nodes()
        until(
            "the master has encrypted its files",
            lambda: _files_with_the_secret(cluster, back),
            holds=lambda files: not files,
        )
        until("HAProxy runs", lambda: proxy_on(cluster, "w1"), holds=lambda it: it.get("name") == "haproxy")
        _wait_served(lab, "old.lab")
        _wait_served(lab, "new.lab")
        assert without_haproxy(cluster.api) == []
        assert cluster.api.get("/api/v1/namespaces/default/secrets/old")["data"] == {"password": _ENCODED}
        assert "restored to" in _restore(cluster, *kept)


def test_upgrade_from_the_latest_release_keeps_pods_and_volumes(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    old = previous.unpacked_latest(tmp_path / "latest")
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
                restore = ["volume", "restore", "data", str(tmp_path / "data.tar"), "--yes"]
                with pytest.raises(LabFailed, match="stop the workload first"):
                    cluster.cli(*restore)
                cluster.cli("scale", "statefulset/db", "--replicas=0")
                gone(here, "Pod", "db-0")
                cluster.cli(*restore)
                cluster.cli("scale", "statefulset/db", "--replicas=1")
        assert containers.running(w1, before) == running
        cluster.cli("volume", "move", "data", "--class", "disk", "--stop-pods", timeout_seconds=180)
        assert in_database("cat /data/row") == "released"

        # A restarted container must join the old control group, where the pod's other container still is.
        containers.kill(w1, next(iter(running)))
        until(
            "the container has restarted",
            lambda: containers.running(w1, before),
            holds=lambda now: len(now - running) == 1,
        )
        group = f"*/libpod_parent/pod{before['metadata']['uid'].replace('-', '_')}"
        hierarchy = "/sys/fs/cgroup/" if cgroups.is_unified() else "/sys/fs/cgroup/memory/"

        def groups(pattern: str) -> str:
            return w1.run(["find", hierarchy, "-path", pattern, "-prune"], check=False).stdout

        assert all(each.id in groups(f"{group}/*") for each in containers.running(w1, before))
        here.delete("Pod", "limited")
        until("the old control group is removed", lambda: groups(group), holds=lambda found: not found)

        # A manual downgrade replaces the containers of a pod without an infra container, and never runs them twice.
        _restart(cluster, *steps[0])
        here.create(pod("pinned", nodeName="w1"))
        pinned = here.pod_when("pinned", "runs", is_live)
        w1.run([*containers.enter_network(pinned["metadata"]["uid"]), "true"])
        running = containers.running(w1, pinned)
        _restart(cluster, "w1", "worker", old)
        now = until("it runs again", lambda: containers.running(w1, pinned), holds=lambda now: bool(now - running))
        assert len(now) == 1


def _wait_served(lab: Lab, host: str) -> None:
    """Wait for the 503 of an Ingress without a Service. Without the Ingress, the status would be 404."""
    with entered(lab.segment):
        wait_for_response(lab["w1"].ip, host, status=503)


def _not_checked(cluster: Cluster, master: str) -> set[str]:
    """Return the hosts that `doctor --all` on this master reports as too old to check."""
    report = cluster.api.at(cluster.lab[master].ip).request("POST", "/orchestr8/v1/doctor", timeout_seconds=60)
    return {each["hurts"].split()[1] for each in report["problems"] if "runs an older version" in each["cause"]}


def _files_with_the_secret(cluster: Cluster, master: str) -> list[str]:
    search = ["grep", "-rlF", _ENCODED, "/var/lib/orchestr8/master/raft"]
    return cluster.lab[master].run(search, check=False).stdout.split()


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
