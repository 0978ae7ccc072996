"""The operator's terminal."""

from __future__ import annotations

import shlex
import time

from tests.cluster.cluster import BIN, ORCHESTR8, Cluster
from tests.cluster.lab import Host

_HANG_SECONDS = 1800


class Shell:
    """Root's shell on a node. It prints each command with its output, so that a failure shows the whole session."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    @property
    def host(self) -> Host:
        return next((each for each in self.cluster.workers if each.is_on), self.cluster.workers[0])

    def __call__(self, script: str, *, check: bool = True, quiet: bool = False) -> str:
        """Run a script that must succeed, and return its standard output."""
        host, started = self.host, time.monotonic()
        env = {"KUBECONFIG": str(self.cluster.kubeconfig), "COLUMNS": "1000"}
        installed = shlex.join(self.cluster.programs.get(host.name, [ORCHESTR8]))
        command = ["bash", "-ec", f'PATH="{BIN}:$PATH"\norchestr8() {{ {installed} "$@"; }}\n{script}']
        done = host.run(command, check=False, env=env, cwd="/root", timeout_seconds=_HANG_SECONDS)
        session = f"{host.name}# {script}  ({time.monotonic() - started:.0f} s)\n{done.stderr}{done.stdout}"
        assert not (check and done.returncode), f"exit code {done.returncode}\n{session}"
        if not quiet:
            print(session, flush=True)
        return done.stdout
