"""`compose up --from-docker` with Debian's Docker Engine, Docker Compose and Traefik on a cluster of one host.

The tests are the steps of one move, and run in order.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator

import pytest

from tests import ROOT
from tests.cluster.api import until
from tests.cluster.cluster import BIN, Cluster
from tests.cluster.conftest import MakeLab
from tests.support.compose.docker import PROGRAM as COMPOSE
from tests.support.compose.docker_project import MOVE, RESTART_POLICIES, DockerProject, root_archive
from tests.support.docker_engine import ENVIRONMENT, DockerEngine


class LabDockerHost:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._host = cluster, cluster.workers[0]
        self.engine = DockerEngine(self._host).start()

    def attempt(self, line: str, input: str = "") -> subprocess.CompletedProcess[str]:
        path = f"{ENVIRONMENT['PATH']}:{COMPOSE.parent}"
        environment = ENVIRONMENT | {"PATH": f"{BIN}:{path}", "KUBECONFIG": str(self._cluster.kubeconfig)}
        return self._host.run(["sh", "-c", line], check=False, input=input, env=environment, timeout_seconds=600)

    def curl(self, *arguments: str) -> str:
        options = ("--silent", "--noproxy", "*", "--max-time", "10", "--connect-to", f"::{self._host.ip}:")
        return self._cluster.lab.outside(["curl", *options, *arguments], check=False).strip()

    def until(self, what: str, check: Callable[[], object]) -> object:
        return until(what, check, holds=bool, seconds=300, step=0.5)


@pytest.fixture(scope="module")
def host(session_lab_of: MakeLab) -> Iterator[LabDockerHost]:
    with session_lab_of("one") as lab, Cluster(lab, ["one"], ["one"]) as cluster:
        cluster.start_masters()
        cluster.start_workers()
        yield LabDockerHost(cluster)


@pytest.fixture(scope="module")
def shop(host: LabDockerHost) -> DockerProject:
    archive = root_archive(host.engine.host.directory / "root.tar.gz")
    return DockerProject(host, str(archive), (ROOT / ".tmp/traefik/bin/traefik").resolve())


def test_the_plan_changes_nothing_and_a_claim_with_data_is_refused(shop: DockerProject) -> None:
    plan = shop.run(f"{MOVE} --dry-run")
    for text in ("shop_data", "claim store-cache-", "/root/shop/conf", "https://admin.example.org/app", "8081/tcp"):
        assert text in plan
    assert "create an Ingress" not in plan and "add --yes" in shop.run(MOVE, code=130)
    assert "shop" not in shop.run("orchestr8 get namespaces")
    claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: "
    claim += "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}"
    shop.run("orchestr8 apply -n default -f -", claim)
    assert "the claim data already exists" in shop.run(f"{MOVE} --yes -n default", code=4)
    shop.assert_runs_in_docker()


def test_a_failed_start_goes_back_to_docker(shop: DockerProject) -> None:
    report = shop.run(f"touch conf/fail; {MOVE} --yes", code=1)
    assert shop.restart_policies() == RESTART_POLICIES
    for text in ("broken here", "web has failed: it exited with code 3", "routes stayed closed"):
        assert text in report
    shop.assert_runs_in_docker()
    assert "the move from Docker is not finished" in shop.run("rm conf/fail; orchestr8 compose up", code=4)


@pytest.mark.parametrize("signal", ["INT", "KILL"])
def test_an_interrupted_switch_goes_back_to_docker(shop: DockerProject, signal: str) -> None:
    shop.start_hanging_move()
    shop.run(f"kill -{signal} $(cat /root/move.pid)")
    report = shop.wait_for_command()
    assert "It moves to the trash" in " ".join(report.split())
    assert ("Going back to Docker" in report) == (signal == "INT")
    shop.assert_runs_in_docker()


@pytest.mark.program("Docker Engine", "ran its main job", "runs a project behind Traefik, which moves to a node")
def test_the_move_outlives_its_terminal_and_keeps_every_write(shop: DockerProject, host: LabDockerHost) -> None:
    with shop.under_writes():
        shop.start_hanging_move()
        assert shop.run(f"ls {shop.claim_directory()}/") == shop.run(f"ls {shop.volume_directory()}")
        shop.run("kill -KILL $(cat /root/move.terminal); rm conf/hang")
        assert "shop was already moved to namespace shop" in shop.run(f"{MOVE} --yes")
    host.engine.stop()
    host.engine.start()
    shop.assert_moved()


def test_later_commands_keep_the_images_the_data_and_the_routes(shop: DockerProject) -> None:
    shop.run("rm compose.override.yaml; sed -i 's/store, traefik/store/' compose.yaml")
    report = shop.run("orchestr8 compose up")
    assert "unchanged" in report and "configured" not in report and "created" not in report, report
    shop.run("orchestr8 compose down; orchestr8 compose up")
    shop.assert_moved()


def test_undo_starts_docker_again_and_names_the_newer_data(shop: DockerProject) -> None:
    only_here = shop.acknowledged - set(shop.run(f"cat {shop.volume_directory()}/rows").split())
    assert only_here and "clients could reach them" in shop.run(f"{MOVE} --undo --yes")
    shop.acknowledged -= only_here
    shop.assert_runs_in_docker()
    saved = shop.run("orchestr8 volume backup data -n shop -o saved.tar >/dev/null; tar -xOf saved.tar ./rows")
    assert only_here <= set(saved.split())
