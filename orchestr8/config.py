"""Load the settings of each role. They are frozen, and parsed and checked once, before anything starts.

Precedence: built-in < /etc/orchestr8/ROLE.toml < ROLE.d/*.toml < ORCHESTR8_SECTION_KEY < flags. A file holds only what
is true of this host; what is true of the cluster lives in the store. An unknown key, a wrong type or a value that
contradicts another is refused with its origin and the nearest known name (settings_sources.py). This is the only module
that reads environment variables.
"""

from __future__ import annotations

import ipaddress
import os
import pwd
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.errors import ConfigError
from orchestr8.names import host_name, host_port
from orchestr8.settings_sources import ENVIRONMENT_PREFIX, Settings, load, read_file

CONFIG_DIR = Path("/etc/orchestr8")
STATE_DIR = Path("/var/lib/orchestr8")
SYSTEMD_DIR = Path("/run/systemd/system")  # is there while systemd runs: sd_booted(3)
UP_FILE = "up.toml"  # in each role's state directory while `orchestr8 up` runs it: what it runs with

_FIRST_KEPT = 3  # SD_LISTEN_FDS_START
HOST_NAME = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


class LogSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold the settings of the log.

    ``level`` is debug, info, warning or error. ``format`` is console, json, or auto: console on a terminal and else
    json.
    """

    level: str = "info"
    format: str = "auto"


class NetworkSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold the cluster's address ranges, which must be the same on every master.

    Nodes get /24 parts of ``cluster_cidr``.
    """

    cluster_cidr: str = "10.70.0.0/16"
    service_cidr: str = "10.96.0.0/16"
    node_port_range: str = "30000-32767"


class MasterSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold the settings of a master.

    ``name`` is this host's by default. ``address`` is where others reach this master, ``listen`` the address that its
    sockets bind to. ``audit`` says where the record of who changed what goes: file (in the state directory), journal or
    off.
    """

    name: str = ""
    address: str = "127.0.0.1"
    listen: str = "0.0.0.0"
    data_dir: str = str(STATE_DIR / "master")
    api_port: int = 6443
    rpc_port: int = 7443
    audit: str = "file"
    eviction_seconds: int = 3
    stop_grace_seconds: int = 10


class WorkerSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold the settings of a worker.

    ``name`` is this host's by default. An empty ``address`` follows the route to the first master, also when it
    changes; ``joined_address`` is preferred while the host has it. Without ``podman_socket`` the worker starts Podman's
    service. ``wireguard_program`` makes WireGuard links on hosts whose kernel cannot (wireguard-go), slowly.
    ``reserved_...`` values that are unset come from the cluster's settings (spec.nodes.systemReserved), or else from
    the size of the host. With ``kubelet_port`` 0 the kubelet's API is reached only through the masters.
    """

    name: str = ""
    address: str = ""
    joined_address: str = ""
    data_dir: str = str(STATE_DIR / "worker")
    run_dir: str = "/run/orchestr8/worker"
    masters: tuple[str, ...] = ()
    podman_socket: str = ""
    wireguard_program: str = ""
    labels: dict[str, str] = {}
    taints: tuple[str, ...] = ()
    devices: dict[str, tuple[str, ...]] = {}
    kubelet_port: int = 10250
    static_pod_dir: str = str(CONFIG_DIR / "manifests")
    max_pods: int = limits.PODS_PER_NODE
    reserved_cpu_millis: int | None = None
    reserved_memory_bytes: int | None = None
    stop_grace_seconds: int = 10


class BackupSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold the settings of backups.

    ``hour`` is an hour of the day in UTC. Without ``folder`` backups go to ``backups`` in the state directory.
    ``targets`` say where copies go: ``file:///mnt/x`` or ``s3://bucket/prefix?endpoint=https://host``. ``credentials``
    is the file that ``s3_credentials`` reads.
    """

    enabled: bool = True
    hour: int = 2
    keep: int = 14
    folder: str = ""
    targets: tuple[str, ...] = ()
    credentials: str = str(CONFIG_DIR / "s3-credentials.toml")


class S3Credentials(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold the keys for S3 targets. Its text shows only the id."""

    access_key_id: str
    secret_access_key: str
    session_token: str = ""

    def __repr__(self) -> str:
        return f"S3Credentials({self.access_key_id})"


class MasterSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold all settings of a master.

    ``members`` maps the name of every master, this one included, to ``host:port`` of its RPC port. It is the same on
    all of them.
    """

    master: MasterSection = MasterSection()
    members: dict[str, str] = {}
    network: NetworkSection = NetworkSection()
    backup: BackupSection = BackupSection()
    log: LogSection = LogSection()


class WorkerSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Hold all settings of a worker."""

    worker: WorkerSection = WorkerSection()
    log: LogSection = LogSection()


class SystemdEnvironment(msgspec.Struct, frozen=True, kw_only=True):
    """Hold what systemd has told this process.

    ``watchdog_seconds`` is 0 without a watchdog. ``sockets`` maps the names of the sockets that systemd kept for this
    unit while no process ran to their file descriptors.
    """

    notify_socket: str = ""
    watchdog_seconds: float = 0.0
    journal: bool = False
    sockets: dict[str, int] = {}


def listed_kubeconfigs() -> list[Path]:
    """Return the files that $KUBECONFIG lists."""
    return [Path(part) for part in os.environ.get("KUBECONFIG", "").split(":") if part]


def home_kubeconfigs() -> list[Path]:
    """Return ~/.kube/config of the current user and, under sudo, of the user who ran it."""
    homes = [Path.home()]
    with suppress(KeyError):  # not under sudo, or the user is unknown
        homes.append(Path(pwd.getpwnam(os.environ["SUDO_USER"]).pw_dir))
    return [home / ".kube" / "config" for home in homes]


def load_master(
    path: Path | None = None, *, flags: Mapping[str, Any] | None = None, environ: Mapping[str, str] = os.environ
) -> MasterSettings:
    """Load the settings of a master. Raises ConfigError.

    ``flags`` is such as ``{"master.name": "m1"}``; None values are ignored.
    """
    settings = _load(MasterSettings, "master", path, flags, environ)
    _check_master(settings)
    return settings


def _load(
    cls: type[Settings], role: str, path: Path | None, flags: Mapping[str, Any] | None, environ: Mapping[str, str]
) -> Settings:
    defaults, file = {role: {"name": host_name()}}, path or CONFIG_DIR / f"{role}.toml"
    return load(cls, file, flags or {}, environ, defaults=defaults, required=path is not None)


def own_rpc_address(settings: MasterSettings) -> str:
    """Return ``host:port`` under which the other masters reach this one.

    [members] says so when the cluster is made. An address of master.address that differs from it is newer, unless it is
    the default or [members] has a name, which stays right when addresses change.
    """
    master = settings.master
    own, listed = host_port(master.address, master.rpc_port), settings.members.get(master.name, "")
    host = listed.rpartition(":")[0].strip("[]")
    has_moved = _is_address(host) and host != master.address and not ipaddress.ip_address(master.address).is_loopback
    return own if has_moved or not listed else listed


def load_worker(
    path: Path | None = None, *, flags: Mapping[str, Any] | None = None, environ: Mapping[str, str] = os.environ
) -> WorkerSettings:
    """Load the settings of a worker, as ``load_master`` does for a master."""
    settings = _load(WorkerSettings, "worker", path, flags, environ)
    _check_name("worker.name", settings.worker.name)
    for key in ("address", "joined_address"):
        if text := getattr(settings.worker, key):
            _check_address(f"worker.{key}", text)
    if not 1 <= settings.worker.max_pods <= 1000:
        raise ConfigError(f"worker.max_pods is {settings.worker.max_pods}: give a number from 1 to 1000")
    if not 0 <= settings.worker.kubelet_port <= 65535:
        raise ConfigError(f"worker.kubelet_port is {settings.worker.kubelet_port}: give a port, or 0 for none")
    _check_log(settings.log)
    return settings


def s3_credentials(backup: BackupSection, environ: Mapping[str, str] = os.environ) -> S3Credentials:
    """Return the keys for S3 targets. Raises ConfigError.

    They come from ORCHESTR8_S3_ACCESS_KEY_ID and ORCHESTR8_S3_SECRET_ACCESS_KEY (and _SESSION_TOKEN), or else from the
    file ``backup.credentials``: TOML with these names in lower case, readable only by its owner.
    """
    prefix = f"{ENVIRONMENT_PREFIX}S3_"
    keys: dict[str, Any] = {
        key.removeprefix(prefix).lower(): value for key, value in environ.items() if key.startswith(prefix)
    }
    origin = "environment, ORCHESTR8_S3_*"
    if not keys:
        file = Path(backup.credentials)
        origin = str(file)
        try:
            if file.stat().st_mode & 0o077:
                raise ConfigError(f"{file} can be read by others: chmod 600 {file}")
            keys = read_file(file)
        except OSError as error:
            raise ConfigError(
                f"backup.credentials: {file}: {error.strerror}; write access_key_id and secret_access_key there,"
                " mode 0600, owned by the user that the master runs as"
            ) from error
    try:
        return msgspec.convert(keys, S3Credentials)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{origin}: {error}") from error


class ProxyEnvironment(msgspec.Struct, frozen=True, kw_only=True):
    """Hold the values of HTTP_PROXY, HTTPS_PROXY and NO_PROXY."""

    http_proxy: str = ""
    https_proxy: str = ""
    no_proxy: str = ""

    def __repr__(self) -> str:
        return "ProxyEnvironment(...)"  # a proxy's URL may contain a password


def proxy_environment(environ: Mapping[str, str] = os.environ) -> ProxyEnvironment:
    """Read the proxy variables. As in Go programs, the upper-case name takes precedence."""
    names = ProxyEnvironment.__struct_fields__
    return ProxyEnvironment(**{name: environ.get(name.upper()) or environ.get(name, "") for name in names})


def systemd_environment(environ: Mapping[str, str] = os.environ) -> SystemdEnvironment:
    microseconds = environ.get("WATCHDOG_USEC", "0")
    mine = environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return SystemdEnvironment(
        notify_socket=environ.get("NOTIFY_SOCKET", ""),
        watchdog_seconds=int(microseconds) / 1e6 if mine and microseconds.isdigit() else 0.0,
        journal="JOURNAL_STREAM" in environ,
        sockets=_kept_sockets(environ),
    )


def _kept_sockets(environ: Mapping[str, str]) -> dict[str, int]:
    """Return the sockets that systemd passes on. As sd_listen_fds(3) says, they begin at 3."""
    count = environ.get("LISTEN_FDS", "")
    if environ.get("LISTEN_PID") != str(os.getpid()) or not count.isdigit():
        return {}
    names = environ.get("LISTEN_FDNAMES", "").split(":")
    return {name: _FIRST_KEPT + index for index, name in enumerate(names[: int(count)]) if name}


# -- checks across keys -----------------------------------------------------------------------------------


def _check_master(settings: MasterSettings) -> None:
    master, network = settings.master, settings.network
    _check_name("master.name", master.name)
    _check_address("master.address", master.address)
    if master.audit not in ("file", "journal", "off"):
        raise ConfigError(f"master.audit is {master.audit!r}: use file, journal or off")
    _check_log(settings.log)
    if settings.members and master.name not in settings.members:
        known = ", ".join(sorted(settings.members))
        raise ConfigError(f"master.name is {master.name!r}, which [members] does not list (it has {known})")
    for name, address in settings.members.items():
        host, _, port = address.rpartition(":")
        if not host or not port.isdigit():
            raise ConfigError(f"members.{name} is {address!r}: write host:port, for example 10.0.0.11:7443")
        if ":" in host and not host.startswith("["):
            raise ConfigError(f"members.{name} is {address!r}: write an IPv6 address in brackets, [fd00::11]:7443")
    cluster = _check_cidr("network.cluster_cidr", network.cluster_cidr)
    service = _check_cidr("network.service_cidr", network.service_cidr)
    if cluster.overlaps(service):
        raise ConfigError(f"network.cluster_cidr {cluster} and network.service_cidr {service} overlap: move one")
    if cluster.prefixlen > 24:
        raise ConfigError(f"network.cluster_cidr {cluster} is too small: nodes need a /24 each")
    backup = settings.backup
    if not 0 <= backup.hour <= 23:
        raise ConfigError(f"backup.hour is {backup.hour}: give an hour of the day (UTC), 0 to 23")
    if not 1 <= backup.keep <= 1000:
        raise ConfigError(f"backup.keep is {backup.keep}: give how many backups to keep, 1 to 1000")
    first, _, last = network.node_port_range.partition("-")
    if not (first.isdigit() and last.isdigit() and 1 <= int(first) <= int(last) <= 65535):
        raise ConfigError(f"network.node_port_range is {network.node_port_range!r}: write 30000-32767")


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def _check_name(key: str, name: str) -> None:
    if not HOST_NAME.fullmatch(name):
        raise ConfigError(f"{key} is {name!r}: use lower-case letters, digits and '-', as in a host name (at most 63)")


def _check_address(key: str, text: str) -> None:
    try:
        ipaddress.ip_address(text)
    except ValueError as error:
        raise ConfigError(f"{key} is {text!r}: give an IP address that the other hosts reach") from error


def _check_cidr(key: str, text: str) -> ipaddress.IPv4Network:
    try:
        return ipaddress.IPv4Network(text)
    except ValueError as error:
        raise ConfigError(f"{key} is {text!r}: {error}; write a range such as 10.70.0.0/16") from error


def _check_log(log: LogSection) -> None:
    if log.level not in ("debug", "info", "warning", "error"):
        raise ConfigError(f"log.level is {log.level!r}: use debug, info, warning or error")
    if log.format not in ("auto", "console", "json"):
        raise ConfigError(f"log.format is {log.format!r}: use auto, console or json")
