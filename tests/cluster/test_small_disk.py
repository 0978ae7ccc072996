"""Tests of one host with a small disk for its images, which its owner fills and prunes."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.conftest import MakeLab
from tests.cluster.images.helpers import finish
from tests.cluster.space import space

pytestmark = pytest.mark.slow
DISK = "/var/lib/containers"
DOCKERFILE = """\
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "sh", "-c", "busybox --install -s /bin; mkdir /www; echo {version} >/www/index.html"]
RUN {step}
EXPOSE 8080
CMD ["sh", "-c", "trap exit TERM; httpd -f -p 8080 -h /www & wait"]
"""


@pytest.fixture(scope="module")
def server(session_lab_of: MakeLab) -> Iterator[Cluster]:
    with session_lab_of("h1") as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
        file = lab.directory / "disk"
        lab["h1"].run(["sh", "-ec", f"mkfs.ext4 -qm0 {file} 600M; mount -o loop {file} {DISK}; mkdir {DISK}/tmp"])
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


def run(server: Cluster, *arguments: str, code: int = 0) -> str:
    command = ["env", f"KUBECONFIG={server.kubeconfig}", ORCHESTR8, *arguments]
    process = server.lab.popen_outside(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    return " ".join(finish(process, code).split())


def deploy(server: Cluster, version: str, *flags: str, step: str = "", code: int = 0) -> str:
    (source := server.lab.directory / "blog").mkdir(exist_ok=True)
    shutil.copy("/bin/busybox", source)
    step = step or "head -c 10000000 /dev/urandom >/bundle"
    (source / "Dockerfile").write_text(DOCKERFILE.format(version=version, step=step))
    return run(server, "deploy", str(source), *(flags or ("--host", "blog.test")), code=code)


def wait_for_site(server: Cluster, version: str) -> None:
    command = ["curl", "-skLm5", "--noproxy", "*", "--connect-to", f"::{server.workers[0].ip}:", "http://blog.test"]
    until(
        "the site answers", lambda: server.lab.outside(command, check=False).strip(), holds=version.__eq__, seconds=150
    )


def test_old_builds_make_room_and_a_full_disk_stops_no_pod(server: Cluster) -> None:
    host = server.workers[0]

    def fill(free_percent: int, reason: str) -> str:
        size = f"$(( $(stat -fc '(%a - %b * {free_percent} / 100) * %S' {DISK}) ))"
        host.run(["sh", "-c", f"fallocate -l {size} {DISK}/filler-{free_percent}"])
        causes = until(
            f"the status reports {reason}",
            lambda: [each["cause"] for each in server.status()["problems"] if each["reason"] == reason],
            holds=lambda causes: "In use" in str(causes),
            seconds=90,
        )
        return str(causes[0])

    def wait_for_versions(count: int) -> None:
        paths = ("/apis/orchestr8.io/v1/loadedimages", "/apis/apps/v1/replicasets")
        until(
            "old builds go", lambda: {len(server.api.items(each)) for each in paths}, holds={count}.__eq__, seconds=90
        )

    for version in "123":
        deploy(server, version)
    until("the old pods are gone", lambda: server.api.items("/api/v1/pods"), holds=lambda pods: len(pods) == 2)
    containers = host.run(["podman", "ps", "-q"]).stdout
    assert "images and containers" in fill(16, "DiskFilling")
    wait_for_versions(2)
    assert "In use: other files" in fill(5, "DiskPressure")
    wait_for_versions(1)
    assert "In use: other files" in " ".join(server.cli("doctor", "--all", check=False).split())
    assert "The node had condition: [DiskPressure]" in deploy(server, "4", code=1)
    assert host.run(["podman", "ps", "-q"]).stdout == containers
    wait_for_site(server, "3")

    host.run(["sh", "-c", f"rm {DISK}/filler-*"])
    until("the warning ends", lambda: str(server.status()["problems"]), holds=lambda text: "In use" not in text)
    output = deploy(server, "4")
    assert all(f"no longer roll back deployment/blog to revision {each}" in output for each in "12")


@pytest.mark.parametrize("command", ["system prune -af", "rmi -af", "system reset -f"])
def test_site_returns_after_its_image_is_removed(server: Cluster, command: str) -> None:
    deploy(server, command, step="true")
    if "prune" in command:  # it spares the images of running containers
        server.cli("scale", "deploy/blog", "--replicas=0")
        until("the pod is gone", lambda: server.api.items("/api/v1/namespaces/default/pods"), holds=[].__eq__)
    until(  # Podman keeps an image if the worker has already replaced the container that was just removed
        "Podman has removed the images",
        lambda: server.workers[0].run(["podman", *command.split()], check=False, timeout_seconds=180),
        holds=lambda done: done.returncode == 0,
        seconds=180,
    )
    server.cli("scale", "deploy/blog", "--replicas=1")
    wait_for_site(server, command)


def test_build_that_is_killed_for_memory_says_so(server: Cluster) -> None:
    with space(server.api, "small") as small:
        limits = {"limits": [{"type": "Container", "max": {"memory": "200Mi"}}]}
        body = {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"}, "spec": limits}
        server.api.request("POST", f"/api/v1/namespaces/{small.name}/limitranges", body)
        step = """awk 'BEGIN { s = "x"; while (length(s) < 600000000) s = s s }'"""
        assert "memory limit of 200 MiB" in deploy(server, "1", "-n", small.name, step=step, code=1)


def test_application_whose_directory_has_a_full_disk_says_so(server: Cluster) -> None:
    def wait_for_reason(reason: str) -> None:
        path = "/apis/ops.orchestr8.io/v1/namespaces/notes/applications"
        until(reason, lambda: [each["status"].get("reason") for each in server.api.items(path)], holds=[reason].__eq__)

    host = server.workers[0]
    host.run(["sh", "-ec", "mkdir -p /srv/notes; mount -t tmpfs -o size=8m notes /srv/notes"])
    (source := server.lab.directory / "notes").mkdir()
    shutil.copy("/bin/busybox", source)
    (source / "Dockerfile").write_text(DOCKERFILE.format(version="notes", step="true"))
    (source / "compose.yaml").write_text("services: {web: {build: ., volumes: ['/srv/notes:/data']}}")
    run(server, "deploy", str(source))
    wait_for_reason("Healthy")
    host.run(["sh", "-c", "! cat /dev/zero >/srv/notes/filler"])
    wait_for_reason("VolumeFull")
    host.run(["rm", "/srv/notes/filler"])
    wait_for_reason("Healthy")
