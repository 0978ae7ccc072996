"""Tests that the files in an image's VOLUME outlive releases and rollbacks, with their owners."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import images
from tests.cluster.lab.programs import push
from tests.cluster.lab.registry import BUSYBOX
from tests.cluster.space import space

SLEEP = "trap exit TERM; sleep 1000 & wait"
DOCKERFILE = f"""\
FROM {BUSYBOX}
RUN mkdir -p /notes/drafts /cache && echo seed >/notes/seed && ln -s seed /notes/link && chown -Rh 1000:1000 /notes
VOLUME /notes /notes/drafts /cache
USER 1000
CMD {json.dumps(["sh", "-c", SLEEP])}
"""


class Shell:
    """Runs commands in one namespace."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self._cluster, self._namespace = cluster, namespace

    def __call__(self, line: str, code: int = 0) -> str:
        verb, *words = shlex.split(line)
        end = words.index("--") if "--" in words else len(words)
        environment = ["env", f"KUBECONFIG={self._cluster.kubeconfig}", f"HOME={self._cluster.lab.directory}/client"]
        command = [*environment, ORCHESTR8, verb, *words[:end], "-n", self._namespace, *words[end:]]
        outside = self._cluster.lab.outside_command(command)
        done = subprocess.run(outside, capture_output=True, text=True, timeout=330, check=False, cwd="/")
        assert done.returncode == code, done.stdout + done.stderr
        return str(done.stderr if code else done.stdout)

    def run(self, target: str, script: str) -> list[str]:
        return self(f"exec {target} -- sh -ec {shlex.quote(script)}").split()


@pytest.fixture
def shell(cluster: Cluster) -> Iterator[Shell]:
    with space(cluster.api, "image-volumes") as here:
        yield Shell(cluster, here.name)


@pytest.mark.slow
def test_built_volume_outlives_releases_and_is_read_only_in_a_worker(shell: Shell, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    shell(f"deploy {tmp_path} --name diary --ephemeral-path /cache")
    shell.run("app/diary", "echo one >/notes/a; echo two >/notes/drafts/b")
    shell(f"create deployment scribe --from app/diary -- sh -c '{SLEEP}'")
    shell(f"deploy {tmp_path} --name diary -e VERSION=2 --volume uploads:/uploads")
    shell("rollback app/diary --yes --wait")
    read = "cd /notes; cat link a drafts/b; stat -c %u . drafts; grep -c ' /uploads ' /proc/mounts"
    assert shell.run("app/diary", f"{read}; echo $VERSION") == ["seed", "one", "two", "1000", "1000", "1"]

    assert shell.run("deploy/scribe", "cat /notes/seed") == ["seed"]
    write = "sh -c 'touch /notes/a /notes/drafts/b /uploads/c 2>&1; true'"
    for place in ("exec deploy/scribe", "run once -q --rm --attach --from app/diary --command"):
        assert shell(f"{place} -- {write}").count("Read-only file system") == 3


def test_files_of_an_unclaimed_volume_are_carried_over(cluster: Cluster, shell: Shell, tmp_path: Path) -> None:
    def publish(version: str) -> str:
        files = images.busybox_files() | {"vault/seed": (version.encode(), 0o644)}
        script = "trap '[ ! -e /vault/db ] || echo closed >>/vault/db; exit' TERM; sleep 1000 & wait"
        volumes = ["/vault", "/absent"]
        return push(cluster.lab, images.build("vault", version, files, cmd=["sh", "-c", script], volumes=volumes))

    # A dry run does not inspect the image, so it prints the objects of version 0.3.
    (manifest := tmp_path / "vault.yaml").write_text(shell(f"deploy --image {publish('1')} --dry-run -o yaml"))
    for command in (f"apply -f {manifest}", "set env deploy/vault A=b"):
        shell(command)
        shell("rollout status deploy/vault")
    shell.run("app/vault", "echo precious >/vault/db; chown 7:8 /vault /vault/db; chmod 600 /vault/db")
    for command in ("set env app/vault A=c", "rollout restart deploy/vault", "rollout undo deploy/vault"):
        assert "has files in /vault" in " ".join(shell(command, 4).split())

    # This worker has no read-only path, because the application has no volume yet.
    shell(f"create deployment clerk --from app/vault -- sh -c '{SLEEP}'")
    shell("rollout status deploy/clerk")
    shell.run("deploy/clerk", "echo report >/vault/report")
    release = f"deploy --image {publish('2')}"
    for command in re.findall(r"`orchestr8 ([^`]+)`", " ".join(shell(release, 4).split())):
        shell(command.replace("./saved", f"{tmp_path}/saved"))
    assert (tmp_path / "saved" / "report").read_text() == "report\n"
    shell("rollout status deploy/clerk")
    shell(release)
    found = shell.run("app/vault", "cat /vault/db; stat -c %u:%g:%a /vault/db; stat -c %u /vault; cat /vault/seed")
    assert found == ["precious", "closed", "closed", "7:8:600", "7", "1"]
    for worker in cluster.workers:
        assert "o8-kept" not in worker.run(["podman", "ps", "--all", "--format", "{{.Names}}"]).stdout
