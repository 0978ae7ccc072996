"""Hold what was read on a host, and the result of one check."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Literal

import msgspec

from orchestr8.problems import Problem

# role -> the packages of Debian that it needs
PACKAGES = {
    "master": ("ca-certificates", "iproute2"),
    "worker": (
        *("podman", "crun", "conmon", "netavark", "catatonit", "nftables", "iproute2", "iptables", "conntrack"),
        *("wireguard-tools", "ca-certificates"),
    ),
}
APPARMOR_PROFILE = "orchestr8-default"
# Whether Podman uses AppArmor on a host, and if so, whether our profile is in the kernel.
AppArmorState = Literal["off", "loaded", "not loaded"]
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


PortState = Literal["open", "refused", "dropped"]
OPEN: Final = "open"
REFUSED: Final = "refused"
DROPPED: Final = "dropped"
API = "its API"  # the purpose of the one port that the status watches, too


class PortOfHost(msgspec.Struct, frozen=True, kw_only=True):
    """Names a TCP port of a ``master`` or ``node`` that others must reach. ``purpose``: what is served there."""

    role: str
    host: str
    address: str
    port: int
    purpose: str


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
    """Describes Podman's service. ``error``: why it does not answer, or "". ``version``: as it says itself."""

    socket: str
    of_systemd: bool
    error: str = ""
    version: tuple[int, ...] = ()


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
    apparmor: AppArmorState = "off"
    selinux_enforcing: bool = False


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


class ProbedPort(msgspec.Struct, frozen=True):
    address: str
    port: int
    state: PortState


class ProbedPath(msgspec.Struct, frozen=True):
    """Holds the largest packet that made the way of pods' packets to a node and back; 0: none did."""

    node: str
    packet_bytes: int
    passing_bytes: int

    @property
    def is_narrow(self) -> bool:
        return 0 < self.passing_bytes < self.packet_bytes


class OverlaySurvey(msgspec.Struct, frozen=True):
    """Holds a node's paths to all others, and the UDP ports at which its tunnels end."""

    paths: tuple[ProbedPath, ...] = ()
    udp_ports: tuple[int, ...] = ()


class Examination(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what one role has found on its host and towards the others. ``overlay``: None if it could not be probed."""

    checks: tuple[CheckResult, ...] = ()
    ports: tuple[ProbedPort, ...] = ()
    overlay: OverlaySurvey | None = None
