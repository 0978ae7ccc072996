"""Say what the processes of a container may do and how much they may use: for Podman's API, and as the kernel enforces
it.

Without further settings a container has Podman's own seccomp filter, a masked /proc and few capabilities. The runtime
takes nothing else away and adds nothing of its own: the agent decides whether a pod may have what it asks for. Reading
blocks, but only on files of /proc and /sys. Sources: OCI runtime specification, "Linux resources"; Linux,
cgroup-v2.rst. Shares are converted to weights as the kubelet does for pods.
"""

from __future__ import annotations

import resource
from pathlib import Path
from typing import Any

import msgspec

from orchestr8.worker.cgroups import ControlGroup, is_unified

UNCONFINED = "unconfined"


class ContainerSecurity(msgspec.Struct, frozen=True, kw_only=True):
    """Hold the rights of a container.

    ``user`` is ``uid`` or ``name``, either with ``:group``, or empty for the image's user. ``groups`` are further
    groups. ``seccomp`` is the path of a profile on the host, ``unconfined``, or empty for the runtime's own;
    ``apparmor`` is the same with the name of a loaded profile. With ``unmask_proc``, nothing of /proc is masked or
    read-only.
    """

    user: str = ""
    groups: tuple[int, ...] = ()
    privileged: bool = False
    no_new_privileges: bool = False
    read_only_root: bool = False
    capabilities_add: tuple[str, ...] = ()
    capabilities_drop: tuple[str, ...] = ()
    seccomp: str = ""
    apparmor: str = ""
    unmask_proc: bool = False


def security_body(rights: ContainerSecurity) -> dict[str, Any]:
    """Return the part of the body of libpod's container creation that is about rights."""
    body = {
        "read_only_filesystem": rights.read_only_root,
        "privileged": rights.privileged,
        "no_new_privileges": rights.no_new_privileges,
    }
    optional = {
        "user": rights.user,
        "groups": [str(group) for group in rights.groups],
        "cap_add": list(rights.capabilities_add),
        "cap_drop": list(rights.capabilities_drop),
        "seccomp_profile_path": rights.seccomp,
        "apparmor_profile": rights.apparmor,
        "unmask": ["ALL"] if rights.unmask_proc else [],
    }
    return body | {key: value for key, value in optional.items() if value}


CPU_PERIOD_MICROSECONDS = 100_000
CPU_SHARES_PER_CORE, CPU_SHARES_MIN, CPU_SHARES_MAX = 1024, 2, 262_144


class ResourceLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Hold the limits, where 0 means no limit. ``cpu_shares`` is the weight beside other containers."""

    memory_bytes: int = 0
    cpu_millis: int = 0
    cpu_shares: int = 0


def oci_resources(limits: ResourceLimits, *, cgroup_v2: bool) -> dict[str, Any]:
    """Return the limits as the OCI specification defines them, without any swap beyond the memory.

    With cgroup version 2 the weight is given directly. crun 1.23 changed how it converts shares, so containers would
    otherwise be weighted on another scale than pod groups, and than containers that started before an upgrade of crun.
    """
    body: dict[str, Any] = {}
    if limits.memory_bytes:
        body["memory"] = {"limit": limits.memory_bytes, "swap": limits.memory_bytes}
    cpu: dict[str, int] = {}
    if limits.cpu_millis:
        cpu = {"quota": limits.cpu_millis * CPU_PERIOD_MICROSECONDS // 1000, "period": CPU_PERIOD_MICROSECONDS}
    if limits.cpu_shares and cgroup_v2:
        body["unified"] = {"cpu.weight": str(cpu_weight(limits.cpu_shares))}
    elif limits.cpu_shares:
        cpu["shares"] = limits.cpu_shares
    return body | ({"cpu": cpu} if cpu else {})


def cpu_shares(millis: int) -> int:
    """Convert a CPU request to the shares of cgroup version 1."""
    return max(CPU_SHARES_MIN, millis * CPU_SHARES_PER_CORE // 1000)


def cpu_weight(shares: int) -> int:
    """Convert the shares of cgroup version 1 to the weight of version 2."""
    return 1 + (min(shares, CPU_SHARES_MAX) - CPU_SHARES_MIN) * 9999 // (CPU_SHARES_MAX - CPU_SHARES_MIN)


def are_limits_applied(pid: int, limits: ResourceLimits) -> bool:
    """Tell whether the kernel enforces exactly these limits on the process."""
    group = ControlGroup.of(pid)
    if group is None or (group.memory_limit() or 0) != limits.memory_bytes:
        return False
    if (group.cpu / "cpu.max").exists():
        quota, period = (group.cpu / "cpu.max").read_text().split()
        weight = cpu_weight(limits.cpu_shares)
        same_weight = not limits.cpu_shares or abs(_number(group.cpu / "cpu.weight") - weight) <= 1
    else:
        cpu = _cpu_folder(pid)
        quota, period = str(_number(cpu / "cpu.cfs_quota_us")), str(_number(cpu / "cpu.cfs_period_us"))
        same_weight = not limits.cpu_shares or _number(cpu / "cpu.shares") == limits.cpu_shares
    millis = int(quota) * 1000 // int(period) if quota.isdecimal() and period.isdecimal() and int(period) else 0
    return same_weight and millis == limits.cpu_millis


def memory_used(pid: int) -> int:
    """Return the memory that the processes of its control group use, or 0 if that is not known."""
    group = ControlGroup.of(pid)
    return (group.memory_used() or 0) if group is not None else 0


def _cpu_folder(pid: int) -> Path:
    """Return the process's control group for the CPU. In cgroup version 1 each controller has its own hierarchy."""
    for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
        _, names, path = line.split(":", 2)
        if "cpu" in names.split(","):
            return Path("/sys/fs/cgroup/cpu") / path.lstrip("/")
    return Path("/nonexistent")


def _number(file: Path) -> int:
    try:
        return int(file.read_text())
    except (OSError, ValueError):
        return -1


_RLIMIT_MAX = 1_048_576  # the open files that Kubernetes' usual runtimes give
_ALL_USERS = ["0", "0", "4294967295"]  # the map of the host's own user namespace
_CAP_SYS_RESOURCE = 1 << 24
_OOM_SCORE_MIN = -1000


class ProcessLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Hold what this process may ask the kernel for on behalf of a container. Root in a container may do less than
    root.

    Podman's own defaults are above what a confined root may set, and then no container starts at all. So never ask for
    more. ``rlimits`` maps names to values that must be set, soft and hard alike. No ``oom_score_adj`` below
    ``oom_score_min`` is allowed. With ``cgroup_v2`` the kernel can kill all processes of a container together when it
    runs out of memory.
    """

    rlimits: dict[str, int]
    oom_score_min: int
    cgroup_v2: bool = False


def process_limits() -> ProcessLimits:
    """Return the limits of this process. This reads /proc and does not block in practice."""
    numbers = {"nofile": resource.RLIMIT_NOFILE, "nproc": resource.RLIMIT_NPROC}
    hard = {name: resource.getrlimit(number)[1] for name, number in numbers.items()}
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines() if ":" in line)
    powerful = int(status["CapEff"], 16) & _CAP_SYS_RESOURCE
    if powerful and Path("/proc/self/uid_map").read_text().split() == _ALL_USERS:  # only then it may raise a limit
        hard = {"nofile": _number(Path("/proc/sys/fs/nr_open")), "nproc": _RLIMIT_MAX}
    return ProcessLimits(
        rlimits={name: min(value, _RLIMIT_MAX) for name, value in hard.items() if value != resource.RLIM_INFINITY},
        oom_score_min=_OOM_SCORE_MIN if powerful else int(Path("/proc/self/oom_score_adj").read_text()),
        cgroup_v2=is_unified(),
    )
