"""Manages pod cgroups: one for all pods together, and one for each pod with pod-level resources.

The cgroup for all pods corresponds to the kubelet's ``kubepods``. It has a different name because a kubelet on the same
host would kill unknown pods in its own. Podman 4.3 loses its pod cgroups in a reboot, so ours are only given as each
container's parent. They are slices where systemd manages cgroups, and plain directories otherwise; a reboot removes
both kinds. Sources: Linux, cgroup-v2.rst and scheduler/sched-bwc.rst; systemd.resource-control(5).
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

import msgspec
import trio

from orchestr8.util.programs import run_program
from orchestr8.util.trees import list_tree, remove_tree
from orchestr8.worker.cgroups import ROOT, ControlGroup, is_unified
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.client import PodmanClient
from orchestr8.worker.runtime.isolation import CPU_PERIOD_MICROSECONDS, CPU_SHARES_MAX, ResourceLimits, cpu_weight

ALL_PODS = "o8pods"
_SLICE_SETTINGS = Path("/run/systemd/system.control")  # where set-property stores its settings
_SYSTEMCTL_SECONDS = 120
_DEFAULT_WEIGHT = 100


class _Group(msgspec.Struct, frozen=True):
    """A cgroup. ``path`` is relative to the root of a hierarchy."""

    path: str

    @property
    def is_slice(self) -> bool:
        return self.path.endswith(".slice")

    @property
    def name(self) -> str:
        """Return the name by which Podman and systemd know the group."""
        return self.path.rpartition("/")[2] if self.is_slice else f"/{self.path}"

    def directory(self, controller: str) -> Path:
        return ROOT / self.path if is_unified() else ROOT / controller / self.path


class PodGroups:
    """Names, limits and removes pod cgroups."""

    def __init__(self, client: PodmanClient) -> None:
        self._client = client

    async def parent(self, pod_uid: str | None) -> str:
        """Return the name of the pod's cgroup or, for None, of the cgroup for all pods."""
        return (await self._group(pod_uid)).name

    async def limit(self, pod_uid: str | None, limits: ResourceLimits) -> None:
        """Create the cgroup if needed and set its limits. Raises RuntimeFailed."""
        group = await self._group(pod_uid)
        # Never weight all pods together below the host's services, as would happen on a small host.
        weight = max(cpu_weight(limits.cpu_shares), _DEFAULT_WEIGHT if pod_uid is None else 1)
        try:
            await trio.to_thread.run_sync(_set_limits, group, limits, weight)
        except OSError as error:
            raise RuntimeFailed(f"cannot set the limits of cgroup {group.name}: {error}") from error

    async def remove(self, pod_uid: str) -> None:
        """Remove the cgroup, if any, of a pod that has no containers left."""
        groups = [group for systemd in (True, False) for group in _pod_groups(pod_uid, systemd=systemd)]
        await trio.to_thread.run_sync(_remove, groups)

    async def _group(self, pod_uid: str | None) -> _Group:
        systemd = (await self._client.read_info())["host"]["cgroupManager"] == "systemd"
        if pod_uid is None:
            return _all_pods(systemd=systemd)
        # A pod that was started before an upgrade keeps its group, so that its containers still share one limit.
        current, older = _pod_groups(pod_uid, systemd=systemd)
        return older if older.directory("memory").exists() else current


def remove_all() -> None:
    """Remove all pod cgroups. Stopping a slice kills its processes, so no pods may remain."""
    settings = _SLICE_SETTINGS.glob(f"{ALL_PODS}-*.slice.d")
    groups = [_Group(f"{ALL_PODS}.slice/{each.stem}") for each in settings]
    _remove([*groups, _all_pods(systemd=True), _all_pods(systemd=False)])


def _all_pods(*, systemd: bool) -> _Group:
    return _Group(f"{ALL_PODS}.slice" if systemd else ALL_PODS)


def _pod_groups(pod_uid: str, *, systemd: bool) -> tuple[_Group, _Group]:
    """Return the pod's cgroup, and the one used by older versions that had no cgroup for all pods."""
    name = "pod" + re.sub(r"[^0-9A-Za-z]", "_", pod_uid)  # a dash would nest slices
    if systemd:
        return _Group(f"{ALL_PODS}.slice/{ALL_PODS}-{name}.slice"), _Group(f"machine.slice/machine-{name}.slice")
    return _Group(f"{ALL_PODS}/{name}"), _Group(f"libpod_parent/{name}")


def _set_limits(group: _Group, limits: ResourceLimits, weight: int) -> None:
    """Set the limits. Swap is disabled with a memory limit, because it would allow exceeding the limit."""
    memory, cpu = group.directory("memory"), group.directory("cpu")
    if limits.memory_bytes and (used := ControlGroup.at(memory).memory_used() or 0) > limits.memory_bytes:
        raise RuntimeFailed(f"{used} bytes of memory are in use, more than the new limit")
    quota, shares = limits.cpu_millis * CPU_PERIOD_MICROSECONDS // 1000, min(limits.cpu_shares, CPU_SHARES_MAX)
    if not is_unified():
        _write_if_supported(memory / "memory.memsw.limit_in_bytes", -1)  # it must never be below the memory limit
        if quota:
            _lower_quotas_below(cpu, quota)
    if group.is_slice:
        _systemctl(
            *("set-property", "--runtime", group.name, f"MemoryMax={limits.memory_bytes or 'infinity'}"),
            *([f"MemorySwapMax={0 if limits.memory_bytes else 'infinity'}"] if is_unified() else []),
            f"CPUQuota={limits.cpu_millis / 10}%" if quota else "CPUQuota=",
            f"CPUWeight={weight}" if is_unified() else f"CPUShares={shares}",
        )
    elif is_unified():
        _enable_controllers(memory)
        _write(memory, {"memory.max": limits.memory_bytes or "max"})
        _write_if_supported(memory / "memory.swap.max", 0 if limits.memory_bytes else "max")
        _write(cpu, {"cpu.max": f"{quota or 'max'} {CPU_PERIOD_MICROSECONDS}", "cpu.weight": weight})
    else:
        _write(memory, {"memory.limit_in_bytes": limits.memory_bytes or -1})
        _write(cpu, {"cpu.cfs_quota_us": quota or -1, "cpu.shares": shares})
    if not is_unified():
        _write_if_supported(memory / "memory.memsw.limit_in_bytes", limits.memory_bytes or -1)


def _enable_controllers(directory: Path) -> None:
    """Enable the CPU and memory controllers for a v2 cgroup, which every ancestor must delegate."""
    for parent in reversed([each for each in directory.parents if each.is_relative_to(ROOT)]):
        _write(parent, {"cgroup.subtree_control": "+cpu +memory"})


def _lower_quotas_below(directory: Path, quota: int) -> None:
    """Lower the containers' quotas first, because cgroup v1 rejects a quota below that of a child."""
    for below in _deepest_first(directory)[:-1]:
        with contextlib.suppress(OSError):  # its container has just exited
            if int((below / "cpu.cfs_quota_us").read_text()) > quota:
                (below / "cpu.cfs_quota_us").write_text(str(quota))


def _write(directory: Path, values: dict[str, int | str]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, value in values.items():
        (directory / name).write_text(str(value))


def _write_if_supported(file: Path, value: int | str) -> None:
    """Write a swap limit. The file is missing if the kernel does not account for swap."""
    if file.exists():
        file.write_text(str(value))


def _remove(groups: list[_Group]) -> None:
    hierarchies = [ROOT] if is_unified() else list(ROOT.iterdir())
    for group in groups:
        if group.is_slice:
            if not (settings := _SLICE_SETTINGS / f"{group.name}.d").exists():
                continue
            with contextlib.suppress(OSError):  # an empty group does no harm
                _systemctl("stop", group.name)
                remove_tree(settings)
        # Needed for slices too, because systemd does not manage all cgroup v1 hierarchies.
        for directory in (each for hierarchy in hierarchies for each in _deepest_first(hierarchy / group.path)):
            with contextlib.suppress(OSError):
                directory.rmdir()


def _deepest_first(directory: Path) -> list[Path]:
    """Return the groups inside ``directory`` and then the directory itself, or nothing if it is missing."""
    return list(filter(os.path.isdir, [*list_tree(directory, skip_unreadable=True), directory]))


def _systemctl(*arguments: str) -> None:
    run_program(["systemctl", *arguments], seconds=_SYSTEMCTL_SECONDS).check()
