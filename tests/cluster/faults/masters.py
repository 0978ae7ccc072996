"""Three masters on separate hosts, and a worker, with fault injection.

Each master runs under the shim, on a disk that can fill up and lose power. The masters are set up with the CLI, as an
operator would.
"""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.faults.images import Image
from tests.cluster.faults.shim import Shim
from tests.cluster.lab import HostProcess, Lab

NAMES = ("m1", "m2", "m3")
WORKERS = ("w1",)
_STATE = "/var/lib/orchestr8"


class FaultyMasters(Cluster):
    """A cluster whose masters' faults are controlled through ``shims`` and ``images``, keyed by host."""

    def __init__(self, lab: Lab, workers: Sequence[str] = WORKERS) -> None:
        super().__init__(lab, NAMES, workers)
        self.shims = {name: Shim(lab.directory, name) for name in NAMES}
        self.images = {name: Image(lab[name], lab.directory / f"{name}.img", _STATE) for name in NAMES}
        self._log_offsets = dict.fromkeys(NAMES, 0)
        for name, shim in self.shims.items():
            self.programs[name] = [*shim.prefix, ORCHESTR8]

    def start_masters(self) -> None:
        for image in self.images.values():
            image.make()
        super().start_masters()

    def start_master(self, name: str) -> None:
        log = self._log_path(name)
        self._log_offsets[name] = log.stat().st_size if log.exists() else 0
        super().start_master(name)

    def process(self, name: str) -> HostProcess:
        return self.processes[f"{name}-master"]

    def others(self, name: str) -> list[str]:
        return [each for each in NAMES if each != name]

    def signal(self, name: str, sent: signal.Signals) -> None:
        self.process(name).send_signal(sent)

    def state_of(self, name: str) -> str:
        """Return the process state as the kernel reports it, such as ``T (stopped)``."""
        lines = Path(f"/proc/{self.process(name).inner_pid}/status").read_text().splitlines()
        return next(line for line in lines if line.startswith("State:")).removeprefix("State:").strip()

    def power_cut(self, names: Iterable[str] = NAMES) -> None:
        """Cut the power of the named masters simultaneously. ``repair`` restarts them."""
        hit = list(names)
        for name in hit:
            self.signal(name, signal.SIGSTOP)
        copies = {name: self.images[name].frozen_copy() for name in hit}
        for name in hit:
            self.kill(name, "master")
        for name, copy in copies.items():
            self.images[name].after_power_cut(copy)

    def log(self, name: str) -> str:
        """Return what the master has logged since the last ``start_master``.

        Earlier lines would mislead: a master that is slow to join a new cluster is also rejected once by its peers.
        """
        return self._log_path(name).read_bytes()[self._log_offsets[name] :].decode(errors="replace")

    def _log_path(self, name: str) -> Path:
        return self.lab.directory / f"{name}-master.log"

    def log_files(self, name: str) -> bytes:
        """Return the current contents of the Raft log files on a master's disk."""
        script = "cat /var/lib/orchestr8/master/raft/wal-*"
        return subprocess.run(self.lab[name].command(["sh", "-c", script]), capture_output=True, check=True).stdout

    def repair(self) -> None:
        for name in NAMES:
            self.shims[name].calm()
            self.images[name].relieve()
        super().repair()
