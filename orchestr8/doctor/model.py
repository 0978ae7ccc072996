"""Hold what was read on a host, and the result of one check."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from orchestr8.problems import Problem

# program -> Debian's package
TOOLS = {
    "nft": "nftables",
    "ip": "iproute2",
    "nsenter": "util-linux",
    "conntrack": "conntrack",
    "wg": "wireguard-tools",
}


class CheckResult(msgspec.Struct, frozen=True):
    """Holds one check of one host. ``value``: what was found, in a few words. It has passed if it has no problems."""

    name: str
    value: str
    problems: tuple[Problem, ...] = ()


def problems_of(checks: Iterable[CheckResult]) -> list[Problem]:
    return [problem for check in checks for problem in check.problems]


class DiskFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the file system of ``folder``. One that makes inodes as it needs them has ``total_inodes`` 0."""

    folder: str
    mount_point: str
    device: int
    free_bytes: int
    total_bytes: int
    free_inodes: int
    total_inodes: int


class CgroupFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the control groups. ``beside``: the controllers in version 2 on a host that uses version 1."""

    version: int
    controllers: tuple[str, ...]
    beside: tuple[str, ...] = ()


class PodmanApi(msgspec.Struct, frozen=True, kw_only=True):
    """Describes Podman's service. ``error``: why it does not answer, or ""."""

    socket: str
    of_systemd: bool
    error: str = ""


class MasterFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what matters to a master. ``sync_seconds``: each fsync of a trial, unless it ended in ``write_error``."""

    disk: DiskFacts
    sync_seconds: tuple[float, ...] = ()
    write_error: str = ""


class WorkerFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what matters to a worker.

    ``podman_version``: None if it is not installed, () if it does not say. ``podman_api``: None if it was not asked.
    ``rp_filters``: by link, and for ``all``.
    """

    cgroups: CgroupFacts
    podman_version: tuple[int, ...] | None
    podman_api: PodmanApi | None
    missing_tools: tuple[str, ...]
    nft_version: str
    nft_error: str
    disks: tuple[DiskFacts, ...]
    swaps: tuple[str, ...]
    forwards: bool
    rp_filters: Mapping[str, int]
    filters_bridges: bool
    resolv_conf: str


class CheckedHost(msgspec.Struct, frozen=True, kw_only=True):
    """Holds all that was read on a host. ``running``: its roles were started. ``synchronised``: None if nobody says."""

    name: str
    running: bool
    kernel: str
    synchronised: bool | None
    time_zone: str
    rtc_is_local: bool
    master: MasterFacts | None
    worker: WorkerFacts | None
