"""Booted systems: commands in them, and waiting for what systemd says.

Each is a container on a host of the lab, and that host's network is its own. It has every right within the host's
namespaces, so that systemd, Podman and orchestr8 work in it as on a machine, with control groups of its own.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.cluster.lab import Host, HostProcess, Lab, cgroups, traces

_CONTAINER = "system"
_POLL_SECONDS = 0.1
_RIGHTS = (
    *("--cap-add=ALL", "--security-opt=seccomp=unconfined", "--security-opt=unmask=ALL"),
    *("--device=/dev/fuse", "--device-cgroup-rule=a *:* rwm"),
)
# Of cgroup v1 Podman shows a container all but systemd's own hierarchy for reading only, and that one from outside.
_INIT_V1 = """for folder in /sys/fs/cgroup/*; do ! mountpoint -q $folder || mount -o remount,rw,bind $folder; done
umount /sys/fs/cgroup/systemd
mount -t cgroup -o none,name=systemd cgroup /sys/fs/cgroup/systemd
exec /sbin/init systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=1 \
  SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1
"""


@contextmanager
def machines(root: Path, addresses: Mapping[str, str]) -> Iterator[dict[str, Machine]]:
    """Booted systems by name, each with its address in a network of /24, on file systems that begin as ``root``."""
    with Lab(hosts=list(addresses)) as lab:
        booted = {name: Machine(lab[name], root, address) for name, address in addresses.items()}
        for machine in booted.values():
            machine.wait_until_booted()
        yield booted
    left = traces(lab.id)
    assert not left, "the lab left behind:\n" + "\n".join(left)


class Machine:
    def __init__(self, host: Host, root: Path, address: str) -> None:
        self._host = host
        host.run(["ip", "address", "flush", "dev", "eth0", "scope", "global"])
        host.run(["ip", "address", "add", f"{address}/24", "dev", "eth0"])
        init = ["/sbin/init"] if cgroups.is_unified() else ["sh", "-c", _INIT_V1]
        place = ["--net=host", f"--hostname={host.name}", "--cgroupns=private", "--volume=/var/lib/containers"]
        options = ["--systemd=always", *place, *_RIGHTS]
        host.run(["podman", "run", "-d", f"--name={_CONTAINER}", *options, "--rootfs", f"{root}:O", *init])

    def run(
        self, *argv: str, check: bool = True, input: str | None = None, timeout_seconds: float = 120
    ) -> subprocess.CompletedProcess[str]:
        stdin = ["-i"] if input is not None else []
        command = ["podman", "exec", *stdin, _CONTAINER, *argv]
        return self._host.run(command, check=check, input=input, timeout_seconds=timeout_seconds)

    def type(self, line: str) -> str:
        """Type the line as root in a shell and return what it prints."""
        return self.text("bash", "-c", f"cd; {line}")

    def begin(self, line: str) -> HostProcess:
        """Start the line as ``type`` does, in a terminal of its own; its output comes through the pipe ``stdout``."""
        command = ["podman", "exec", _CONTAINER, "bash", "-c", f"cd; {line}"]
        return self._host.popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def power_off(self) -> None:
        self._host.power_off()

    def text(self, *argv: str) -> str:
        return self.run(*argv).stdout.strip()

    def signal(self, name: str, pid: str) -> None:
        """Send the signal with the shell's own kill, the only one on a bare host."""
        self.run("sh", "-c", f"kill {name} {pid}")

    def write(self, path: str, text: str, mode: str = "644") -> None:
        script = 'mkdir -p "$(dirname "$1")" && cat > "$1" && chmod "$2" "$1"'
        self.run("sh", "-c", script, "sh", path, mode, input=text)

    def shown(self, unit: str, *properties: str) -> dict[str, str]:
        """Return what ``systemctl show`` says of the unit."""
        lines = self.text("systemctl", "show", unit, f"--property={','.join(properties)}").splitlines()
        return dict(line.split("=", 1) for line in lines)

    def wait_for(self, what: str, holds: Callable[[], object], seconds: float = 60) -> None:
        deadline = time.monotonic() + seconds
        while not holds():
            assert time.monotonic() < deadline, f"not within {seconds} s: {what}\n{self.journal()}{self._jobs()}"
            time.sleep(_POLL_SECONDS)

    def wait_until_booted(self) -> None:
        """``degraded`` will do: what cannot start in a container is none of ours."""
        self.wait_for("systemd has booted", lambda: self._state() in ("running", "degraded"))

    def journal(self, units: Sequence[str] = ("orchestr8-master", "orchestr8-worker")) -> str:
        chosen = [f"--unit={unit}" for unit in units]
        return self.run("journalctl", "--no-pager", "--lines=60", *chosen, check=False).stdout

    def main_pid(self, unit: str) -> str:
        return self.shown(unit, "MainPID")["MainPID"]

    def _jobs(self) -> str:
        return self.run("systemctl", "list-jobs", "--no-pager", check=False).stdout

    def _state(self) -> str:
        return self.run("systemctl", "is-system-running", check=False).stdout.strip()
