"""Tests that Compose projects keep working after an edit, a restart, a new image and an upgrade."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.images import archives
from tests.cluster.lab import images
from tests.cluster.lab.programs import push
from tests.cluster.lab.registry import BUSYBOX
from tests.cluster.space import Space, space
from tests.releases import fixture_path
from tests.support.compose.samples import PROJECTS

QUICK_STOP = "    stop_grace_period: 0s\n"


class Project:
    """A Compose file that runs in its own namespace."""

    def __init__(self, cluster: Cluster, here: Space, directory: Path) -> None:
        self.cluster, self.here, self.file = cluster, here, directory / f"{here.name}.yaml"

    def __call__(self, *words: str, code: int = 0) -> str:
        """Run `orchestr8 compose`, and return its output and errors."""
        environment = ["env", f"KUBECONFIG={self.cluster.kubeconfig}", f"HOME={self.file.parent}"]
        command = [*environment, ORCHESTR8, "compose", "-p", self.here.name, "-f", str(self.file), *words]
        line = self.cluster.lab.outside_command(command)
        done = subprocess.run(line, capture_output=True, text=True, timeout=330, check=False, cwd="/")
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def edit(self, old: str, new: str) -> None:
        assert old in self.file.read_text()
        self.file.write_text(self.file.read_text().replace(old, new))

    def pods(self, service: str) -> list[dict]:
        pods = (each for each in self.here.objects("Pod") if "deletionTimestamp" not in each["metadata"])
        return [each for each in pods if each["metadata"]["labels"].get("compose.orchestr8.io/service") == service]

    def pod(self, service: str) -> str:
        (pod,) = self.pods(service)
        return pod["metadata"]["name"]

    def run(self, service: str, line: str, container: str = "") -> str:
        words = ("-n", self.here.name, self.pod(service), "-c", container or service)
        return self.cluster.cli("exec", *words, "--", "sh", "-c", f"{{ {line}; }} 2>&1; true")

    def wait_for_log(self, service: str, text: str) -> str:
        return until(f"{service} logs {text!r}", lambda: self("logs", service), holds=lambda log: text in log, step=0.5)


@contextmanager
def project(cluster: Cluster, directory: Path, name: str, text: str = "") -> Iterator[Project]:
    """Yield the sample project with this name, or one with the given text."""
    with space(cluster.api, name) as here:
        compose = Project(cluster, here, directory)
        text = text or (PROJECTS / name / "compose.yaml").read_text()
        # Most of the samples ignore SIGTERM.
        compose.file.write_text(
            re.sub(r"(?m)^    image: .*\n", rf"\g<0>{QUICK_STOP}", re.sub(r".*stop_grace.*\n", "", text))
        )
        yield compose


def with_volume(name: str, tag: str = "1", seed: bytes = b"") -> images.Image:
    """Return busybox with ``VOLUME /data``, which contains the file ``seed``."""
    return images.build(name, tag, images.busybox_files() | {"data/seed": (seed, 0o644)}, volumes=["/data/"])


@pytest.fixture(scope="module")
def store(shared_cluster: Cluster) -> str:
    return push(shared_cluster.lab, with_volume("store"))


def test_data_in_an_images_volume_survives_restarts_and_edits(cluster: Cluster, tmp_path: Path) -> None:
    with project(cluster, tmp_path, "image-declared-volume") as compose:
        assert "orchestr8 image load" in compose("up", "--timeout", "30s", code=1)
        assert compose.here.objects("Deployment") == []
        archives.oci(tmp_path / "counter.tar", with_volume("counter"), "localhost/counter:1")
        cluster.cli("image", "load", str(tmp_path / "counter.tar"))
        try:
            compose("up")
            compose.wait_for_log("counter", "start 2")
            compose.edit("NOTE: one", "NOTE: two")
            compose("up")
            assert int(compose.wait_for_log("counter", "start ").split()[-1]) >= 3
            assert "counter-data-" in compose("down", "-v") and compose.here.objects("PersistentVolumeClaim") == []
        finally:
            cluster.cli("image", "remove", "localhost/counter:1")


def test_a_name_keeps_its_address_when_its_pod_is_replaced(cluster: Cluster, tmp_path: Path) -> None:
    with project(cluster, tmp_path, "proxy-keeps-address") as compose:
        compose("up")
        proxy = compose.pod("proxy")
        compose.wait_for_log("proxy", "] one")
        compose.edit("VERSION: one", "VERSION: two")
        compose("up")
        compose.wait_for_log("proxy", "] two")
        assert compose.pod("proxy") == proxy


def test_dockers_resolver_answers_bare_names(cluster: Cluster, tmp_path: Path) -> None:
    with project(cluster, tmp_path, "docker-resolver") as compose:
        compose("up")
        answer = f"Address: {compose.here.address('api-stable-ip')}\n"
        until("both servers answer", lambda: compose("logs", "ask"), holds=lambda log: log.count(answer) == 2, step=0.5)
        # A server can listen on the address of its own name.
        own = compose.pods("api")[0]["status"]["podIP"]
        assert f"Address: {own}\n" in compose.run("api", "nslookup -type=a api. 127.0.0.11")
        query = r"\0\25\0\1\1\0\0\1\0\0\0\0\0\0\3api\0\0\1\0\1"
        over_tcp = f"(printf '{query}'; sleep 1) | nc 127.0.0.11 53 | tr -cd a-z"
        assert "api" in compose.run("api", over_tcp)


@pytest.mark.slow
def test_a_newer_image_under_the_same_tag_is_run(cluster: Cluster, tmp_path: Path) -> None:
    with project(cluster, tmp_path, "compose-newer-image") as compose:

        def version_after(version: str, *commands: str) -> str:
            files = images.busybox_files() | {"version": (version.encode(), 0o644)}
            push(cluster.lab, images.build("app", "latest", files))
            for each in commands:
                compose(*each.split())
            return compose.run("app", "cat /version")

        assert [version_after("1", "up"), version_after("2", "up")] == ["1", "2"]
        pod = compose.pod("app")
        assert version_after("2", "up") == "2" and compose.pod("app") == pod
        compose.edit("    pull_policy: always\n", "")
        assert [version_after("3", "up"), version_after("3", "pull", "up")] == ["2", "3"]
        assert version_after("4", "up --pull always") == "4"
        compose.edit("app:latest", "app:missing")
        assert "cannot get the image" in compose("up", code=1) and compose.run("app", "cat /version") == "4"
        assert [
            each["metadata"]["name"]
            for each in compose.here.objects("Pod")
            if "deletionTimestamp" not in each["metadata"]
        ] == [compose.pod("app")]


def test_devices_sysctls_user_names_and_shared_networks(cluster: Cluster, tmp_path: Path) -> None:
    with project(cluster, tmp_path, "compose-refused") as compose:
        setup = "  setup:\n    image: " + BUSYBOX + "\n    command: 'true'\n    network_mode: service:tunnel\n"
        waits = "    depends_on: {setup: {condition: service_completed_successfully}}\n"
        compose.file.write_text(compose.file.read_text() + waits + setup)
        output = compose("up")
        assert "warning" not in output and compose.pod("tunnel") in output
        assert [line.split()[0:3:2] for line in compose("ps").splitlines()[1:]] == [
            *(["fetcher", "Running"], ["setup", "Exited"], ["tunnel", "Running"])
        ]
        assert compose.run("tunnel", "id -u; id -g", "fetcher") == "65534\n65534\n"
        assert compose.run("tunnel", "cat /proc/sys/net/ipv4/conf/all/src_valid_mark", "fetcher") == "1\n"
        assert compose.run("tunnel", "test -c /dev/net/tun && true < /dev/net/tun && echo opened") == "opened\n"
        assert compose.run("tunnel", "test -e /dev/net/tun || echo absent", "fetcher") == "absent\n"
        assert "runs in the pod of tunnel" in compose("down", "fetcher", code=1)


def test_an_upgrade_keeps_unclaimed_data_and_finished_jobs(cluster: Cluster, store: str, tmp_path: Path) -> None:
    text = f"""\
services:
  db:
    image: {store}
    command: [sleep, "86400"]
    environment: {{TZ: UTC}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  migrate:
    image: {store}
    command: "true"
"""
    with project(cluster, tmp_path, "released", text) as compose:
        # Release 175e209e applied these objects for that file.
        cluster.kubectl("apply", "--server-side", "-f", str(fixture_path("175e209e", "compose-up.json")))
        cluster.kubectl("wait", "-n", "released", "--for=condition=Available", "deploy/db")
        cluster.kubectl("wait", "-n", "released", "--for=condition=Complete", "job/migrate")
        compose.run("db", "echo tables > /data/tables")
        pods = compose.pod("db"), compose.pod("migrate")
        assert "db keeps /data in a VOLUME of its image" in compose("up")
        assert "--allow-data-loss db" in compose("up", "--force-recreate", code=4)
        compose.edit("TZ: UTC", "TZ: CET")
        assert "no service was changed" in compose("up", code=4)
        assert (compose.pod("db"), compose.pod("migrate")) == pods
        assert compose.run("db", "cat /data/tables") == "tables\n"
        compose("up", "--allow-data-loss", "db")
        assert compose.run("db", "echo $TZ; ls /data") == "CET\nseed\n" and compose.pod("migrate") == pods[1]
        assert len(compose.here.objects("PersistentVolumeClaim")) == 1
