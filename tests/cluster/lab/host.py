"""One host of the lab: network, mount, pid, uts, ipc and cgroup namespaces, with an init that reaps children.

The host sees the machine's files, but its writes to /etc, /root, /var/lib and /var/log go to private overlays that
survive ``power_off``. /run and /dev/shm are empty at each boot, and /var/lib/containers is a private directory on a
real disk. The boot id changes with each boot. ``power_off`` simulates a power cut, with no graceful shutdown.
"""

from __future__ import annotations

import os
import shlex
import signal
import stat
import subprocess
import time
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tests import ROOT
from tests.cluster.lab import cgroups
from tests.cluster.lab.segment import LabFailed, Segment

_OVERLAYS = ("etc", "root", "var/lib", "var/log")
# Hide any orchestr8 installation on the machine itself from its hosts.
_HIDDEN = (
    *("/etc/orchestr8", "/root/.kube", "/var/lib/orchestr8", "/var/log/pods", "/var/log/containers"),
    "/etc/containers/registries.conf.d/90-orchestr8.conf",
    *(f"/etc/systemd/system/orchestr8-{role}.service" for role in ("master", "worker")),
    "/var/lib/dpkg/info",  # otherwise `podman info` searches all its file lists ten times per worker start
)
PODMAN_VERSION = os.environ.get("O8_PODMAN")  # set by `make test-podman`, instead of the host's Podman
USES_CONDA_CRUN = PODMAN_VERSION is not None and not PODMAN_VERSION.startswith("4.")
_PODMAN_PATH = f"{ROOT}/.tmp/podman-{PODMAN_VERSION}/only:" if PODMAN_VERSION else ""
_BASE_ENVIRONMENT = {
    "PATH": f"{_PODMAN_PATH}{ROOT}/.tmp/restic/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    **({"CONTAINERS_CONF": "/etc/containers/containers.conf"} if PODMAN_VERSION else {}),  # not conda-forge's own
    "HOME": "/root",
    "LANG": "C.UTF-8",
    # Podman 5 otherwise warns on every call.
    "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
}
_CONTAINERS_CONF = """\
[containers]
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
image_copy_tmp_dir = "/var/lib/containers/tmp"
[network]
network_backend = "netavark"
"""
_REGISTRIES_CONF = """\
[[registry]]
location = "{registry}"
insecure = true
"""
_HANG_SECONDS = 120.0  # unmounting a host's overlays syncs the whole disk, which other labs are writing to


class CommandFailed(Exception):
    """A command in a host exited with a non-zero code."""

    def __init__(self, host: str, argv: Sequence[str], done: subprocess.CompletedProcess[str]) -> None:
        super().__init__(
            f"{host}: `{shlex.join(argv)}` ended with {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
        )
        self.returncode = done.returncode
        self.stdout = done.stdout
        self.stderr = done.stderr


class HostProcess(subprocess.Popen[Any]):
    """A process in a host. Signals go to the command itself, not to the helper that entered the namespaces."""

    @property
    def inner_pid(self) -> int:
        """Return the outside pid of the command, or 0 once it has exited."""
        deadline = time.monotonic() + _HANG_SECONDS
        while self.poll() is None and time.monotonic() < deadline:
            children = Path(f"/proc/{self.pid}/task/{self.pid}/children")
            try:
                pids = children.read_text().split()
            except OSError:
                return 0
            if pids:
                return int(pids[0])
            time.sleep(0.002)
        return 0

    def send_signal(self, sig: int) -> None:
        """Signal the command. SIGSTOP also stops the helper, so resume the helper after SIGCONT and SIGKILL."""
        pid = self.inner_pid
        if not pid:
            return
        os.kill(pid, sig)
        if sig == signal.SIGSTOP:
            self._wait_until_stopped()
        elif sig in (signal.SIGCONT, signal.SIGKILL):
            os.kill(self.pid, signal.SIGCONT)

    def _wait_until_stopped(self) -> None:
        """Wait for the helper to stop itself, because a SIGCONT that it receives earlier has no effect."""
        deadline = time.monotonic() + _HANG_SECONDS
        while self.poll() is None and Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()[0] != "T":
            if time.monotonic() > deadline:
                raise LabFailed(f"process {self.pid} did not stop")
            time.sleep(0.002)


class Host:
    """A host, as returned by ``lab[name]``.

    ``ip`` is its address on the lab's segment, and ``directory`` is its disk as seen from outside. ``netns`` is the
    name of its network namespace, for ``nsenter --net=/run/netns/NAME``.
    """

    def __init__(self, lab_id: str, name: str, ip: str, directory: Path, segment: Segment) -> None:
        self.name = name
        self.ip = ip
        self.directory = directory
        self.netns = f"o8lab-{lab_id}-{name}"
        self._lab_id = lab_id
        self._segment = segment
        self._cgroups: list[Path] = []
        self._init_pid = 0
        self._started: list[subprocess.Popen[Any]] = []

    # -- commands and files -------------------------------------------------------------------------

    def run(
        self,
        argv: Sequence[str],
        *,
        check: bool = True,
        input: str | None = None,
        env: Mapping[str, str] | None = None,
        cwd: str = "/",
        timeout_seconds: float = 60,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to completion and capture its output as text. Raise CommandFailed if ``check`` is set."""
        done = subprocess.run(
            self.command(argv, cwd=cwd),
            input=input,
            stdin=subprocess.DEVNULL if input is None else None,
            capture_output=True,
            text=True,
            env=_environment(env),
            timeout=timeout_seconds,
            check=False,
        )
        if check and done.returncode != 0:
            raise CommandFailed(self.name, argv, done)
        return done

    def popen(
        self, argv: Sequence[str], *, env: Mapping[str, str] | None = None, cwd: str = "/", **options: Any
    ) -> HostProcess:
        """Start a background command, which is killed with its returned process or when the host loses power.

        ``options`` are passed to ``subprocess.Popen`` (stdin, stdout, text, ...).
        """
        options.setdefault("stdin", subprocess.DEVNULL)
        process = HostProcess(
            self.command(argv, cwd=cwd),
            env=_environment(env),
            start_new_session=True,
            **options,
        )
        self._started.append(process)
        return process

    def command(self, argv: Sequence[str], *, cwd: str = "/") -> list[str]:
        """Return the command line that runs ``argv`` in the host, with the caller's environment."""
        if not self.is_on:
            raise LabFailed(f"{self.name} is off: boot() it first")
        return entering(self.name, self._init_pid, self._cgroups, ["env", "-C", cwd, *argv])

    def processes(self) -> set[int]:
        """Return the outside pids of all processes in the host, including init."""
        return cgroups.processes(self._lab_id, self.name)

    @property
    def is_on(self) -> bool:
        return self._init_pid != 0

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        """Write a file below /etc, /root or /var/lib of the host, which may be powered off."""
        target = self.path_on_disk(path)
        if self.is_on:
            script = 'mkdir -p "${1%/*}" && cat >"$1" && chmod "$2" "$1"'
            self.run(["sh", "-c", script, "write", path, f"{mode:o}"], input=text)
            return
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text)
        target.chmod(mode)

    # -- power --------------------------------------------------------------------------------------

    def boot(self) -> None:
        """Boot the host with its existing disk and address, and a new boot id.

        Booting clears the host's network faults.
        """
        if self.is_on:
            raise LabFailed(f"{self.name} is on already")
        self._segment.connect(self.name, self.netns, self.ip)
        directories = cgroups.create(self._lab_id, self.name)
        script = self.directory / "init.sh"
        script.write_text(self._init_script())
        (self.directory / "boot_id").write_text(f"{uuid.uuid4()}\n")
        enter = f"{_join(directories)}exec nsenter --net=/run/netns/{self.netns}"
        log = self.directory / "boot.log"
        with log.open("wb") as errors:
            starter = subprocess.Popen(
                [
                    *("sh", "-c", f'{enter} "$@"', f"boot-{self.name}"),
                    *("unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--mount-proc"),
                    *("sh", str(script)),
                ],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=errors,
                env=_BASE_ENVIRONMENT,
                cwd="/",
                start_new_session=True,
            )
        self._started.append(starter)
        assert starter.stdout is not None
        with starter.stdout as output:
            ready = output.readline()
        if ready != b"ready\n":
            raise LabFailed(f"{self.name} did not boot: {log.read_text().strip()}")
        children = Path(f"/proc/{starter.pid}/task/{starter.pid}/children").read_text().split()
        self._cgroups = cgroups.settle(self._lab_id, self.name)
        self._init_pid = int(children[0])

    def power_off(self) -> None:
        """Cut the power, if the host is on. The link goes down first, so that peers see no connection close."""
        if not self.is_on:
            return
        self._segment.silence(self.name)
        os.kill(self._init_pid, signal.SIGKILL)
        self.reap()
        self._segment.disconnect(self.name, self.netns)
        cgroups.remove(self._lab_id, self.name)

    def reap(self) -> None:
        """Wait for all processes that this object started. Call it after killing the host's init."""
        for process in self._started:
            process.wait(timeout=_HANG_SECONDS)
        self._started.clear()
        self._init_pid = 0

    def path_on_disk(self, path: str) -> Path:
        """Return the path of the host's own copy of a file."""
        for part in _OVERLAYS:
            if path.startswith(f"/{part}/"):
                return self.directory / part / "upper" / Path(path).relative_to(f"/{part}")
        raise ValueError(f"{path}: only /etc, /root, /var/lib and /var/log belong to the host alone")

    def prepare_disk(self, hosts_file: str, registry: str) -> None:
        for part in _OVERLAYS:
            for layer in ("upper", "work"):
                (self.directory / part / layer).mkdir(parents=True)
        for path in _HIDDEN:
            whiteout = self.path_on_disk(path)  # Linux, overlayfs.rst
            whiteout.parent.mkdir(parents=True, exist_ok=True)
            os.mknod(whiteout, stat.S_IFCHR, os.makedev(0, 0))
        (self.directory / "containers").mkdir()
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", hosts_file)
        self.write("/etc/machine-id", f"{uuid.uuid4().hex}\n")
        # The machine's file is often a link into /run, which is empty here, and the lab has no DNS server.
        self.write("/etc/resolv.conf", "options timeout:1 attempts:1\n")
        crun = f'[engine.runtimes]\ncrun = ["{ROOT}/.tmp/crun/bin/crun"]\n' if USES_CONDA_CRUN else ""
        self.write("/etc/containers/containers.conf", _CONTAINERS_CONF + crun)
        self.write("/etc/containers/registries.conf", _REGISTRIES_CONF.format(registry=registry))

    def _init_script(self) -> str:
        overlays = "\n".join(
            f"mount -t overlay -o lowerdir=/{part},upperdir={self.directory}/{part}/upper,"
            f"workdir={self.directory}/{part}/work overlay /{part}"
            for part in _OVERLAYS
        )
        return f"""set -e
hostname {self.name}
{cgroups.mount_script(self._lab_id, self.name)}
if mountpoint -q /run/netns; then umount -R /run/netns; fi
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/lock /run/netns
mount -t tmpfs tmpfs /dev/shm
{overlays}
mkdir -p /var/lib/containers
mount --bind {self.directory}/containers /var/lib/containers
mkdir -p /var/lib/containers/tmp
# A user namespace may mount /proc only if the host has a copy of which no file is covered. No test searches /media.
# A root file system that is being built for another test has a copy too.
findmnt -rno TARGET -t proc | grep -vx /proc | xargs -r umount -l
mount -t proc proc /media
mount --bind {self.directory}/boot_id /proc/sys/kernel/random/boot_id
echo ready
exec catatonit -P >/dev/null
"""


def entering(name: str, init_pid: int, directories: Sequence[Path], argv: Sequence[str]) -> list[str]:
    """Return the command line that runs ``argv`` in the host of this init, in the cgroups ``directories``."""
    enter = f"nsenter --target {init_pid} --mount --uts --ipc --net --pid --cgroup"
    start = ("sh", "-c", f'{_join(directories)}exec {enter} -- "$@"', f"in-{name}")
    return [*start, "setpriv", "--pdeathsig", "KILL", *argv]


def _environment(more: Mapping[str, str] | None) -> dict[str, str]:
    """Return the environment of a command in a host. Tests raise GOGC, and benchmarks keep Go's default."""
    return {**_BASE_ENVIRONMENT, "GOGC": os.environ.get("GOGC", "100"), **(more or {})}


def _join(directories: Sequence[Path]) -> str:
    return "".join(f"echo $$ >{directory}/cgroup.procs && " for directory in directories)
