"""One lab host with a master, a worker, a small disk and a clock of its own."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import time
from pathlib import Path

from tests.bench import machine
from tests.bench.year.clock import HostClock
from tests.cluster.api import NODES, Api, is_ready, until
from tests.cluster.cluster import ORCHESTR8, Cluster

HANG_SECONDS = 300
_ROLES = ("master", "worker")
_ON_DISK = ("/var/lib/containers", "/var/lib/orchestr8", "/var/log", "/var/cache")


class SmallServer:
    """Starts the cluster's only host."""

    def __init__(self, cluster: Cluster, disk_mb: int) -> None:
        self._cluster = cluster
        (self.host,) = cluster.workers
        self._disk = self.host.directory / "disk"
        self._disk.mkdir()
        size = f"{disk_mb * 10**6 // 1024}k"
        subprocess.run(["mkfs.ext4", "-q", "-m0", f"{self._disk}.img", size], check=True, capture_output=True)
        self.host.power_off()
        self.clock = HostClock(self.host)
        self._boot()
        cluster.start_masters()
        cluster.start_workers()
        self.log_in()

    def log_in(self) -> None:
        """Give the benchmark a new client certificate, because one lasts only a year."""
        self._cluster.kubeconfig.write_text(self.host.run([ORCHESTR8, "kubeconfig"]).stdout)
        self.api = self._cluster.api = Api(self._cluster.inside, self._cluster.kubeconfig, checks_dates=False)

    def cli(self, *arguments: str) -> str:
        """Run a command on the host, where it checks certificates by the host's clock. Return all of its output."""
        environment = {"KUBECONFIG": str(self._cluster.kubeconfig)}
        done = self.host.run([ORCHESTR8, *arguments], env=environment, timeout_seconds=2 * HANG_SECONDS)
        return done.stdout + done.stderr

    def restart_daemons(self) -> None:
        for role in _ROLES:
            self._cluster.stop(self.host.name, role)
        self._start_daemons()

    def cut_power(self) -> None:
        self.host.power_off()
        self._boot()
        self._start_daemons()

    def prune(self) -> None:
        """Remove all of Podman's images. A prune alone would spare those of running containers."""
        before = set(self.host.run(["podman", "ps", "-q"]).stdout.split())
        for command in (["system", "prune", "-af"], ["rmi", "-af"]):
            # Podman reports an error if the worker removes or replaces a container at the same time.
            self.host.run(["podman", *command], check=False, timeout_seconds=HANG_SECONDS)
        assert before - set(self.host.run(["podman", "ps", "-q"]).stdout.split()), "the prune removed no container"

    def count_objects(self) -> dict[str, int]:
        """Return the number of stored objects by resource."""
        connection, response = self.api.open_stream(self.host.ip, "/metrics")
        with contextlib.closing(connection):
            counts = re.findall(
                r'apiserver_storage_objects\{resource="([^".]+).*\} ([1-9]\d*)', response.read().decode()
            )
        assert counts, "the metrics have no object counts"
        return {resource: int(count) for resource, count in counts}

    def describe_disk(self) -> str:
        """List the directories that hold at least 10 MB."""
        command = ["du", "-x", "--block-size=1MB", "--threshold=10MB", "--max-depth=3"]
        return ", ".join(self.host.run(command, cwd=str(self._disk), check=False).stdout.expandtabs(1).splitlines())

    def measure_build_cache_mb(self) -> int:
        command = ["du", "-sx", "--block-size=1MB", "/var/lib/containers/storage/orchestr8-build-cache"]
        return int((self.host.run(command, check=False).stdout or "0").split()[0])

    def sample(self) -> dict[str, float]:
        """Return the current levels. Memory is anonymous memory, which the kernel cannot reclaim."""
        # The lowest of several readings leaves out short-lived processes, such as restic.
        readings = [self._read_levels()]
        for _ in range(3):
            time.sleep(1)
            readings.append(self._read_levels())
        return {name: min(each[name] for each in readings) for name in readings[0]}

    def _read_levels(self) -> dict[str, float]:
        daemons = {role: self._cluster.processes[f"{self.host.name}-{role}"].inner_pid for role in _ROLES}
        disk, processes = os.statvfs(f"/proc/{daemons['worker']}/root{self._disk}"), self.host.processes()
        return {
            "disk MB": (disk.f_blocks - disk.f_bfree) * disk.f_frsize / 1e6,
            **{f"{role} MB": machine.memory_mb(pid)["anonymous"] for role, pid in daemons.items()},
            "other MB": sum(map(_measure_memory, processes - set(daemons.values()))),
            **{f"{role} files": len(list(Path(f"/proc/{pid}/fd").iterdir())) for role, pid in daemons.items()},
            "processes": len(processes),
            "mounts": len(Path(f"/proc/{daemons['worker']}/mounts").read_text().splitlines()),
            "objects": sum(self.count_objects().values()),
        }

    def _boot(self) -> None:
        self.host.boot()
        script = [f"mount -o loop {self._disk}.img {self._disk}"]
        for place in _ON_DISK:
            directory = self._disk / Path(place).name
            script += [f"mkdir -p {directory} {place}", f"mount --bind {directory} {place}"]
        self.host.run(["sh", "-ec", "\n".join([*script, "mkdir -p /var/lib/containers/tmp"])])

    def _start_daemons(self) -> None:
        self._cluster.start_master(self.host.name)
        self._cluster.start_worker(self.host.name)
        until("the node is ready", lambda: self.api.items(NODES)[0], holds=is_ready, seconds=HANG_SECONDS, step=1)


def _measure_memory(pid: int) -> float:
    try:
        return machine.memory_mb(pid)["anonymous"]
    except (OSError, KeyError):  # the process has exited
        return 0
