"""Debian's Docker Engine in a host of the lab, with that host's private socket, network and disk."""

from __future__ import annotations

import json
import platform
import subprocess
import time
from collections.abc import Mapping
from typing import Any

from tests import ROOT
from tests.cluster.lab import Host, HostProcess, LabFailed
from tests.cluster.lab.lab import REGISTRY
from tests.support.compose.docker import PROGRAM as COMPOSE

PROGRAMS = ROOT / ".tmp" / "docker-engine"
DATA_ROOT = "/var/lib/containers/docker"  # on a real disk, because overlay2 cannot use the host's overlay /var/lib
ENVIRONMENT = {
    "PATH": f"{PROGRAMS}/usr/bin:{PROGRAMS}/usr/sbin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "DOCKER_HOST": "unix:///run/docker.sock",  # /run belongs to the host alone
}
_SETTINGS = {
    "data-root": DATA_ROOT,
    "insecure-registries": [REGISTRY],
    "exec-opts": ["native.cgroupdriver=cgroupfs"],
    "oom-score-adjust": 0,  # the lab cannot lower the score without CAP_SYS_RESOURCE
    "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 20000, "Hard": 20000}},
}
_HANG_SECONDS = 120.0


class DockerEngine:
    """The dockerd of one host. It ends when the host loses power; call ``start`` again after a boot.

    ``settings`` are added to daemon.json. The daemon logs to dockerd.log in the host's directory.
    """

    def __init__(self, host: Host, settings: Mapping[str, object] | None = None) -> None:
        self.host = host
        self._settings = {**_SETTINGS, **(settings or {})}
        self._daemon: HostProcess | None = None

    def start(self) -> DockerEngine:
        """Start the daemon, and wait until it answers."""
        assert PROGRAMS.exists(), "`make test-packages` unpacks it"
        self.host.write("/etc/docker/daemon.json", json.dumps(self._settings))
        log = self.host.directory / "dockerd.log"
        libraries = {"LD_LIBRARY_PATH": f"{PROGRAMS}/lib/{platform.machine()}-linux-gnu"}
        with log.open("ab") as output:
            self._daemon = self.host.popen(["dockerd"], env=ENVIRONMENT | libraries, stdout=output, stderr=output)
        deadline = time.monotonic() + _HANG_SECONDS
        while self.run("version", check=False).returncode != 0:
            if self._daemon.poll() is not None or time.monotonic() > deadline:
                raise LabFailed(f"dockerd did not start on {self.host.name}:\n{log.read_text()[-4000:]}")
            time.sleep(0.2)
        return self

    def stop(self) -> None:
        """Stop the daemon and its containers gracefully, as a shutdown of the host does."""
        assert self._daemon is not None
        self._daemon.terminate()
        self._daemon.wait(timeout=_HANG_SECONDS)

    def run(self, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run `docker` in the host. ``options`` are those of ``Host.run``."""
        return self.host.run(["docker", *arguments], env=ENVIRONMENT, **options)

    def compose(self, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run Docker Compose in the host."""
        return self.host.run([str(COMPOSE), *arguments], env=ENVIRONMENT, **options)
