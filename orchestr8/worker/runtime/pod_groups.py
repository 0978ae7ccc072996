"""Keep a control group for a pod, in which its containers share limits.

Podman's own group for a pod is lost by version 4.3 in a reboot, so ours is only named as the parent of each container.
Where systemd manages control groups it is a slice, otherwise a folder that we write ourselves. A reboot removes either.
Sources: Linux, cgroup-v2.rst and scheduler/sched-bwc.rst; systemd.resource-control(5).
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path

import trio

from orchestr8.worker.cgroups import ROOT, ControlGroup
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient
from orchestr8.worker.runtime.isolation import CPU_PERIOD_MICROSECONDS, ResourceLimits, cpu_weight

_SLICE_SETTINGS = Path("/run/systemd/system.control")  # where set-property keeps them
_SYSTEMCTL_SECONDS = 30
_SHARES_MAX = 262_144


class PodGroups:
    """Name, limit and remove the groups."""

    def __init__(self, client: PodmanClient) -> None:
        self._client = client
        self._manager = ""

    async def parent(self, pod_uid: str) -> str:
        """Return the group as Podman wants it named. Podman is asked once who manages groups, which takes long."""
        if not self._manager:
            self._manager = (await self._client.call("GET", "/info")).json()["host"]["cgroupManager"]
        return _slice(pod_uid) if self._manager == "systemd" else f"/{_folder(pod_uid)}"

    async def limit(self, pod_uid: str, limits: ResourceLimits) -> None:
        """Make the group if it is missing, and set its limits. Raise RuntimeFailed."""
        parent = await self.parent(pod_uid)
        try:
            await trio.to_thread.run_sync(_limit, parent, limits)
        except (OSError, subprocess.SubprocessError) as error:
            raise RuntimeFailed(f"the pod's control group cannot be limited: {error}") from error

    async def remove(self, pod_uid: str) -> None:
        """Remove the group of a pod that has no containers left, if it has one."""
        with contextlib.suppress(OSError, subprocess.SubprocessError):  # an empty group does no harm
            await trio.to_thread.run_sync(_remove, pod_uid)


def _name(pod_uid: str) -> str:
    return "pod" + re.sub(r"[^0-9A-Za-z]", "_", pod_uid)  # a dash would nest slices


def _slice(pod_uid: str) -> str:
    return f"machine-{_name(pod_uid)}.slice"


def _folder(pod_uid: str) -> str:
    return f"libpod_parent/{_name(pod_uid)}"


def _limit(parent: str, limits: ResourceLimits) -> None:
    is_slice, is_unified = parent.endswith(".slice"), (ROOT / "cgroup.controllers").exists()
    path = f"machine.slice/{parent}" if is_slice else parent.lstrip("/")
    memory, cpu = (ROOT / path, ROOT / path) if is_unified else (ROOT / "memory" / path, ROOT / "cpu" / path)
    group = ControlGroup.at(memory)
    if limits.memory_bytes and (used := group.memory_used() or 0) > limits.memory_bytes:
        raise RuntimeFailed(f"the pod uses {used} bytes of memory, more than the new limit")
    quota, shares = limits.cpu_millis * CPU_PERIOD_MICROSECONDS // 1000, min(limits.cpu_shares, _SHARES_MAX)
    if quota and not is_unified:
        _lower_quotas_below(cpu, quota)
    if is_slice:
        _systemctl(
            *("set-property", "--runtime", parent, f"MemoryMax={limits.memory_bytes or 'infinity'}"),
            f"CPUQuota={limits.cpu_millis / 10}%" if quota else "CPUQuota=",
            f"CPUWeight={cpu_weight(shares)}" if is_unified else f"CPUShares={shares}",
        )
    elif is_unified:
        _write(memory, {"memory.max": limits.memory_bytes or "max"})
        _write(cpu, {"cpu.max": f"{quota or 'max'} {CPU_PERIOD_MICROSECONDS}", "cpu.weight": cpu_weight(shares)})
    else:
        _write(memory, {"memory.limit_in_bytes": limits.memory_bytes or -1})
        _write(cpu, {"cpu.cfs_quota_us": quota or -1, "cpu.shares": shares})


def _lower_quotas_below(folder: Path, quota: int) -> None:
    """Lower the containers' quotas first: version 1 refuses a group less than one inside it has."""
    for below in _deepest_first(folder)[:-1]:
        with contextlib.suppress(OSError):  # its container has just ended
            if int((below / "cpu.cfs_quota_us").read_text()) > quota:
                (below / "cpu.cfs_quota_us").write_text(str(quota))


def _write(folder: Path, values: dict[str, int | str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name, value in values.items():
        (folder / name).write_text(str(value))


def _remove(pod_uid: str) -> None:
    paths = [_folder(pod_uid)]
    if (settings := _SLICE_SETTINGS / f"{_slice(pod_uid)}.d").exists():
        _systemctl("stop", _slice(pod_uid))
        shutil.rmtree(settings)
        paths.append(f"machine.slice/{_slice(pod_uid)}")  # in those hierarchies of version 1 that systemd leaves alone
    hierarchies = [ROOT] if (ROOT / "cgroup.controllers").exists() else list(ROOT.iterdir())
    for folder in (hierarchy / path for hierarchy in hierarchies for path in paths):
        for each in _deepest_first(folder):
            with contextlib.suppress(OSError):
                each.rmdir()


def _deepest_first(folder: Path) -> list[Path]:
    """Return the groups in ``folder`` and then itself; nothing if it is missing."""
    return [Path(path) for path, _, _ in os.walk(folder, topdown=False)]


def _systemctl(*arguments: str) -> None:
    done = subprocess.run(
        ["systemctl", *arguments], capture_output=True, text=True, timeout=_SYSTEMCTL_SECONDS, check=False
    )
    if done.returncode:
        raise subprocess.SubprocessError(done.stderr.strip())
