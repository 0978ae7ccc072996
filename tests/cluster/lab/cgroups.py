"""The cgroups of a lab: one directory per host in every hierarchy, which the host sees as its root.

Everything that a host starts is below that directory, so its processes can be listed and leaks detected exactly. Both
layouts are supported: v1 (one hierarchy per controller, and possibly an extra v2 tree, which crun rejects and the host
unmounts) and pure v2. Sources: Linux cgroup-v1/cgroups.rst, cgroup-v2.rst, cgroup_namespaces(7).
"""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
_PREFIX = "o8lab-"
_REMOVE_SECONDS = 60.0
_CONTROLLERS = ("cpu", "cpuset", "io", "memory", "pids")  # the controllers that Podman uses on v2


def is_unified() -> bool:
    """Return whether the machine uses only cgroup v2."""
    return (ROOT / "cgroup.controllers").exists()


def create(lab_id: str, host: str) -> list[Path]:
    """Create and return the host's cgroups. The process that unshares the cgroup namespace must be in them."""
    if is_unified():
        return [_create_unified(lab_id, host)]
    directories = []
    for hierarchy in _hierarchies():
        lab = hierarchy / f"{_PREFIX}{lab_id}"
        lab.mkdir(exist_ok=True)
        if (lab / "cpuset.cpus").exists():
            for name in ("cpuset.cpus", "cpuset.mems"):
                (lab / name).write_text((hierarchy / name).read_text())
            (lab / "cgroup.clone_children").write_text("1")
        _inherit_priority(lab / "cpu.shares", default=1024)
        (lab / host).mkdir(exist_ok=True)
        directories.append(lab / host)
    return directories


def settle(lab_id: str, host: str) -> list[Path]:
    """Return the cgroups that a process must join to belong to the booted host.

    v2 delegates controllers only from a cgroup without processes, so the host's processes move to the leaf ``init``.
    """
    if not is_unified():
        return [hierarchy / f"{_PREFIX}{lab_id}" / host for hierarchy in _hierarchies()]
    directory = ROOT / f"{_PREFIX}{lab_id}" / host
    leaf = directory / "init"
    leaf.mkdir(exist_ok=True)
    while pids := _read(directory / "cgroup.procs").split():
        for pid in pids:
            (leaf / "cgroup.procs").write_text(pid)
    _enable_controllers(directory)
    return [leaf]


def mount_script(lab_id: str, host: str) -> str:
    """Return shell commands that mount the host's cgroups over /sys/fs/cgroup in a private mount namespace."""
    if is_unified():
        return f"mount --bind {ROOT}/{_PREFIX}{lab_id}/{host} {ROOT}"
    binds = [f"mount --bind {h}/{_PREFIX}{lab_id}/{host} {h}" for h in _hierarchies()]
    # crun rejects a hybrid layout whose v2 tree has a controller, so the host sees only v1. The tmpfs holds the
    # directories that crun still creates there.
    unified = f"if mountpoint -q {ROOT}/unified; then umount {ROOT}/unified; mount -t tmpfs tmpfs {ROOT}/unified; fi"
    return "\n".join([*binds, unified])


def processes(lab_id: str, host: str | None = None) -> set[int]:
    """Return the outside pids of all processes in the host, or in the whole lab."""
    pids = {int(pid) for directory in _directories(lab_id, host) for pid in _read(directory / "cgroup.procs").split()}
    return pids - {0}  # 0 is a process in a pid namespace that is not visible from here


def kill(lab_id: str, host: str | None = None) -> None:
    """Send SIGKILL to all processes until none is left, since a process may fork in the meantime."""
    deadline = time.monotonic() + _REMOVE_SECONDS
    while pids := processes(lab_id, host):
        for pid in pids:
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue
        if time.monotonic() > deadline:
            raise TimeoutError(f"lab {lab_id}: processes {sorted(pids)} outlived SIGKILL")
        time.sleep(0.005)


def remove(lab_id: str, host: str | None = None) -> None:
    """Remove the cgroups of the host, or of the lab, in every hierarchy, if they exist."""
    deadline = time.monotonic() + _REMOVE_SECONDS
    for directory in _directories(lab_id, host):
        while directory.exists():
            try:
                directory.rmdir()
            except FileNotFoundError:
                break
            except OSError:
                # A cgroup stays busy for a few milliseconds after its last process exits.
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.005)


def directories_of(lab_id: str) -> list[Path]:
    """Return all cgroup directories of the lab, deepest first."""
    return _directories(lab_id, None)


def _hierarchies() -> list[Path]:
    """Return the mount points of the v1 hierarchies, without links such as ``cpu -> cpu,cpuacct``."""
    mount_points = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        left, _, right = line.partition(" - ")
        mount_point = Path(left.split()[4])
        if right.split()[0] == "cgroup" and mount_point.parent == ROOT:
            mount_points.append(mount_point)
    return mount_points


def _create_unified(lab_id: str, host: str) -> Path:
    directory = ROOT / f"{_PREFIX}{lab_id}" / host
    directory.mkdir(parents=True, exist_ok=True)
    for parent in (ROOT, directory.parent):
        _enable_controllers(parent)
    _inherit_priority(directory.parent / "cpu.weight", default=100)
    return directory


def _inherit_priority(weight: Path, default: int) -> None:
    """Give a lab the raised priority of the test run. Nice values count only within a cgroup: see sched(7)."""
    if (niceness := os.nice(0)) < 0 and weight.exists():
        weight.write_text(str(round(default * 1.25**-niceness)))


def _enable_controllers(directory: Path) -> None:
    available = (directory / "cgroup.controllers").read_text().split()
    wanted = " ".join(f"+{name}" for name in available if name in _CONTROLLERS)
    (directory / "cgroup.subtree_control").write_text(wanted)


def _directories(lab_id: str, host: str | None) -> list[Path]:
    directories: list[Path] = []
    for top in [ROOT] if is_unified() else _hierarchies():
        base = top / f"{_PREFIX}{lab_id}" / (host or "")
        if base.is_dir():
            directories += [Path(directory) for directory, _, _ in os.walk(base, topdown=False)]
    return directories


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except (FileNotFoundError, OSError):
        return ""
