"""A host with a real Podman. Tests that need its processes and cgroups run in a nested pytest inside it."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.conftest import MakeLab
from tests.cluster.lab import Host, registry
from tests.cluster.lab.host import PODMAN_VERSION

ROOT = Path(__file__).resolve().parents[3]
SOCKET = "/run/orchestr8-test/podman.sock"

RunInside = Callable[..., None]


@pytest.fixture(scope="module")
def podman_host(session_lab_of: MakeLab) -> Iterator[Host]:
    """Start the host, and pull localhost/busybox:1 from the lab's registry with Podman."""
    with session_lab_of("w1", registry=True) as lab:
        registry.start(lab)
        host = lab["w1"]
        if PODMAN_VERSION:
            assert host.run(["podman", "--version"]).stdout.split()[-1] == PODMAN_VERSION
        host.run(["podman", "pull", "-q", registry.BUSYBOX])
        host.run(["podman", "tag", registry.BUSYBOX, "localhost/busybox:1"])
        yield host


@pytest.fixture
def run_inside(podman_host: Host) -> RunInside:
    """Return ``run_inside(file, test="")``, which runs a test file in the host and reports its failures."""

    def run(file: str, test: str = "") -> None:
        chosen = ("-k", test) if test else ()
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--on-lab-host", file, *chosen]
        env = {"ORCHESTR8_TEST_PODMAN": SOCKET, "PYTHONDONTWRITEBYTECODE": "1"}
        done = podman_host.run(command, check=False, env=env, cwd=str(ROOT), timeout_seconds=900)
        assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:]

    return run
