"""`compose up --from-docker` with Debian's Docker Engine, Docker Compose and Traefik on a cluster of one host.

The tests are the steps of one move, and run in order.
"""

from __future__ import annotations

import json
import re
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

pytestmark = pytest.mark.slow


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
    for text in ("broken here", "web keeps crashing (exit code 3", "routes stayed closed"):
        assert text in report
    shop.assert_runs_in_docker()
    without_traefik = "sed 's/store, traefik/store/' compose.yaml"  # the command line would reject its socket
    refusal = shop.run(f"rm conf/fail; {without_traefik} | orchestr8 compose -f - up", code=4)
    assert "the move from Docker is not finished" in refusal and "first save each" in refusal


@pytest.mark.parametrize("signal", ["INT", "KILL"])
def test_an_interrupted_switch_goes_back_to_docker(shop: DockerProject, signal: str) -> None:
    earlier = shop.run("orchestr8 volume list --deleted")
    never_ready = 'healthcheck: {test: "false", start_period: 15m}'  # so that the release is still running
    shop.run(f"sed -i.old 's/^  web:$/&\\n    {never_ready}/' compose.yaml")
    shop.start_hanging_move()
    shop.run(f"mv compose.yaml.old compose.yaml; kill -{signal} $(cat /root/move.pid)")
    report = shop.wait_for_command()
    text, trash = " ".join(report.split()), shop.run("orchestr8 volume list --deleted")
    (entry,) = re.findall(r"the earlier data of the claim data is in the trash as (trash-\w+)", text)
    assert "It moves to the trash" in text and "ALLOCATED" in trash and "USED" not in trash
    assert entry not in earlier and entry in re.findall(r"(trash-\w+) +shop +data ", trash)
    assert ("Going back to Docker" in report) == (signal == "INT")
    shop.assert_runs_in_docker()
    releases = json.loads(shop.run("orchestr8 get operations -n shop -o json"))["items"]
    assert max(releases, key=lambda each: each["metadata"]["creationTimestamp"])["status"]["phase"] == "Cancelled"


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


def test_later_commands_keep_the_images_the_data_and_the_routes(shop: DockerProject, host: LabDockerHost) -> None:
    assert "remove the service traefik" in shop.run("orchestr8 compose up", code=9)
    shop.run("rm compose.override.yaml; sed -i 's/store, traefik/store/' compose.yaml")
    report = shop.run("orchestr8 compose up")
    assert "unchanged" in report and "configured" not in report and "created" not in report, report
    assert "create an Ingress" not in report
    refusal = shop.run(f"orchestr8 compose down; {MOVE} --yes", code=4)
    assert "already moved" in refusal and "omit --from-docker" in refusal and "delete pvc" not in refusal
    shop.run("sed -i.old s/shop.example.org/new.example.org/ compose.yaml; orchestr8 compose up")
    host.until("the new host is served", lambda: host.curl("http://new.example.org/cgi-bin/read") == "the store")
    assert "shop.example.org" not in shop.run("orchestr8 get ingresses -n shop")
    shop.run("mv compose.yaml.old compose.yaml; orchestr8 compose up")
    shop.assert_moved()


def test_up_builds_a_missing_image_and_reuses_it_after_down(shop: DockerProject) -> None:
    base, blog = "127.0.0.1:9/only-in-docker:1", "cd /root/blog; orchestr8 compose"
    file = "services: {web: {build: ., command: sleep 1000, stop_grace_period: 0s}}"
    shop.run_anywhere(f"mkdir /root/blog; cd /root/blog; cat >compose.yaml; echo FROM {base} >Dockerfile", file)
    shop.run_anywhere("cd /root/blog; echo one >page; echo COPY page / >>Dockerfile")
    (load,) = re.findall("`(docker save .*)`", shop.run_anywhere(f"{blog} up", code=1))
    shop.run_anywhere(f"cd /root; docker tag local-only:1 {base}; {load}; docker rmi {base}")
    assert "Built localhost/blog/web:" in shop.run_anywhere(f"{blog} up")
    shop.run_anywhere(f"echo two >/root/blog/page; {blog} up --build; echo three >page; {blog} down")
    assert "Building" not in shop.run_anywhere(f"{blog} up")
    assert shop.run_anywhere("orchestr8 exec -n blog deploy/web -- cat /page") == "two"
    shop.run_anywhere(f"{blog} down")

    shop.run("cat >Dockerfile; orchestr8 compose up --build; orchestr8 compose down", f"FROM {base}\nVOLUME /cache\n")
    assert "Building" not in shop.run("rm Dockerfile; orchestr8 compose up")
    assert "localhost/shop/store:" in shop.run("orchestr8 get deploy/store -n shop -o wide")
    shop.assert_moved()


def test_undo_starts_docker_again_and_names_the_newer_data(shop: DockerProject) -> None:
    only_here = shop.acknowledged - set(shop.run(f"cat {shop.volume_directory()}/rows").split())
    assert only_here and "clients could reach them" in shop.run(f"{MOVE} --undo --yes")
    shop.acknowledged -= only_here
    shop.assert_runs_in_docker()
    saved = shop.run("orchestr8 volume backup data -n shop -o saved.tar >/dev/null; tar -xOf saved.tar ./rows")
    assert only_here <= set(saved.split())


def test_undo_starts_a_project_that_was_stopped_before_the_move(shop: DockerProject) -> None:
    shop.run("docker stop $(docker ps -q)")
    assert "next:  docker compose start" in shop.run(f"{MOVE} --undo --yes", code=1)
    shop.run(f"{MOVE} --yes; {MOVE} --undo --yes")
    shop.assert_runs_in_docker()
    assert "already back in Docker" in shop.run(f"{MOVE} --undo --yes")


def test_without_dockers_volumes_the_data_is_copied_back_as_the_guide_says(
    shop: DockerProject, host: LabDockerHost
) -> None:
    shop.run(f"{MOVE} --yes; docker-compose down -v --remove-orphans")
    refusal = shop.run(f"{MOVE} --undo --yes", code=3)
    assert "Docker's volumes are gone" in refusal and "migrate.md#copy-the-data-back" in refusal
    assert "compose down" not in refusal and "compose up -d" not in refusal
    host.until("a write succeeds", shop.write)
    steps = (ROOT / "docs/guide/migrate.md").read_text().partition("### Copy the data back")[2].split("```")[1]
    shop.run(steps.strip().replace("docker compose", "docker-compose"))
    host.until("Docker stores a write", shop.write)
    assert shop.acknowledged <= set(shop.run("docker exec shop-store-1 cat /data/rows").split())
