"""The settings of each role. They are immutable, and are parsed and validated once before anything starts.

Precedence: defaults < /etc/orchestr8/ROLE.toml < ROLE.d/*.toml < ORCHESTR8_SECTION_KEY < flags. The files contain only
host-specific settings; cluster-wide settings are in the store. An unknown key, a wrong type or contradictory values are
rejected, with the origin of the value and the closest known name (settings_sources.py). This is the only module that
reads environment variables.
"""

from __future__ import annotations

import ipaddress
import os
import pwd
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.errors import ConfigError
from orchestr8.util.addresses import unicast_address
from orchestr8.util.digits import is_whole_number
from orchestr8.util.linux import require_linux
from orchestr8.util.names import host_name, host_port
from orchestr8.util.settings_sources import ENVIRONMENT_PREFIX, Settings, load, read_file

CONFIG_DIR = Path("/etc/orchestr8")
STATE_DIR = Path("/var/lib/orchestr8")
SYSTEMD_DIR = Path("/run/systemd/system")  # exists while systemd is running: sd_booted(3)
UP_FILE = "up.toml"  # the effective settings of `orchestr8 up`, in each role's state directory

_FIRST_LISTEN_FD = 3  # SD_LISTEN_FDS_START
HOST_NAME = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


class LogSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The [log] section.

    ``level`` is debug, info, warning or error. ``format`` is console, json, or auto, which means console on a terminal
    and json otherwise.
    """

    level: str = "info"
    format: str = "auto"


class NetworkSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The [network] section: the cluster's address ranges, which must be the same on every master.

    Each node gets a /24 subnet of ``cluster_cidr``.
    """

    cluster_cidr: str = "10.70.0.0/16"
    service_cidr: str = "10.96.0.0/16"
    node_port_range: str = "30000-32767"


class MasterSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The [master] section.

    ``name`` defaults to the host name. ``address`` is where other hosts reach this master, and ``listen`` is the
    address that its sockets bind to. ``audit`` is the destination of the audit log: file (in the state directory),
    journal or off.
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
    """The [worker] section.

    - ``name`` defaults to the host name.
    - If ``address`` is empty, the worker uses the source address of its route to the first master, and follows changes
      to it. ``joined_address`` is preferred as long as the host has that address.
    - ``public_address`` is where other sites reach this node, if no interface has that address.
    - Without ``podman_socket``, the worker starts its own Podman service. That service exits once the node has been
      idle for ``podman_idle_seconds``, unless that is 0. The service at ``podman_socket`` is left to exit only with
      ``podman_on_demand``, by which the unit promises to start it even during a host shutdown.
    - ``wireguard_program`` is a slower userspace implementation (wireguard-go) for kernels without WireGuard.
    - With ``volume_group``, new volumes of the class disk are LVM logical volumes instead of image files.
    - Unset ``reserved_...`` values come from the cluster's settings (spec.nodes.systemReserved), or else from the size
      of the host.
    - With ``kubelet_port`` 0, the kubelet API is reachable only through the masters.
    """

    name: str = ""
    address: str = ""
    joined_address: str = ""
    public_address: str = ""
    data_dir: str = str(STATE_DIR / "worker")
    run_dir: str = "/run/orchestr8/worker"
    masters: tuple[str, ...] = ()
    podman_socket: str = ""
    podman_on_demand: bool = False
    podman_idle_seconds: int = 45
    wireguard_program: str = ""
    volume_group: str = ""
    labels: dict[str, str] = {}
    taints: tuple[str, ...] = ()
    devices: dict[str, tuple[str, ...]] = {}
    gpu_shares: int = 1
    kubelet_port: int = 10250
    kubelet_dir: str = "/var/lib/kubelet"
    static_pod_dir: str = str(CONFIG_DIR / "manifests")
    max_pods: int = limits.PODS_PER_NODE
    reserved_cpu_millis: int | None = None
    reserved_memory_bytes: int | None = None
    stop_grace_seconds: int = 10


class BackupSection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The [backup] section.

    ``hour`` is an hour of the day in UTC. ``folder`` defaults to ``backups`` in the state directory. ``targets`` are
    the destinations for copies: ``file:///mnt/x`` or ``s3://bucket/prefix?endpoint=https://host``. ``credentials`` is
    the file that ``s3_credentials`` reads.
    """

    enabled: bool = True
    hour: int = 2
    keep: int = 14
    folder: str = ""
    targets: tuple[str, ...] = ()
    credentials: str = str(CONFIG_DIR / "s3-credentials.toml")


class S3Credentials(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The credentials for S3 targets. ``repr`` shows only the key id."""

    access_key_id: str
    secret_access_key: str
    session_token: str = ""

    def __repr__(self) -> str:
        return f"S3Credentials({self.access_key_id})"


class MasterSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """All settings of a master.

    ``members`` maps the name of every master, including this one, to its RPC ``host:port``. It is the same on all
    masters.
    """

    master: MasterSection = MasterSection()
    members: dict[str, str] = {}
    network: NetworkSection = NetworkSection()
    backup: BackupSection = BackupSection()
    log: LogSection = LogSection()


class WorkerSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """All settings of a worker."""

    worker: WorkerSection = WorkerSection()
    log: LogSection = LogSection()


class SystemdEnvironment(msgspec.Struct, frozen=True, kw_only=True):
    """The environment that systemd passed to this process.

    ``watchdog_seconds`` is 0 without a watchdog. ``sockets`` maps names to the file descriptors that systemd stored for
    this unit across a restart.
    """

    notify_socket: str = ""
    watchdog_seconds: float = 0.0
    journal: bool = False
    sockets: dict[str, int] = {}
    boot_id: str = ""  # only the master's unit passes it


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

    ``flags`` has the form ``{"master.name": "m1"}``. None values are ignored.
    """
    settings = _load(MasterSettings, "master", path, flags, environ)
    _check_master(settings)
    return settings


def _load(
    cls: type[Settings], role: str, path: Path | None, flags: Mapping[str, Any] | None, environ: Mapping[str, str]
) -> Settings:
    require_linux()
    defaults, file = {role: {"name": host_name()}}, path or CONFIG_DIR / f"{role}.toml"
    return load(cls, file, flags or {}, environ, defaults=defaults, required=path is not None)


def own_rpc_address(settings: MasterSettings) -> str:
    """Return the ``host:port`` at which the other masters reach this master.

    Normally this is its entry in [members], written when the cluster was created. A different master.address means that
    the host has moved and takes precedence, unless it is a loopback address (the default) or the entry is a host name,
    which stays valid when addresses change.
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
    if (public := settings.worker.public_address) and not unicast_address(public):
        raise ConfigError(f"worker.public_address is {public!r}: specify an IP address that other sites can reach")
    if not 1 <= settings.worker.gpu_shares <= 1000:
        raise ConfigError(f"worker.gpu_shares is {settings.worker.gpu_shares}: specify a number from 1 to 1000")
    if not 1 <= settings.worker.max_pods <= 1000:
        raise ConfigError(f"worker.max_pods is {settings.worker.max_pods}: specify a number from 1 to 1000")
    if (idle := settings.worker.podman_idle_seconds) < 0:
        raise ConfigError(
            f"worker.podman_idle_seconds is {idle}: specify seconds, or 0 to keep Podman's service running"
        )
    if not 0 <= settings.worker.kubelet_port <= 65535:
        raise ConfigError(f"worker.kubelet_port is {settings.worker.kubelet_port}: specify a port, or 0 for none")
    _check_log(settings.log)
    return settings


def s3_credentials(backup: BackupSection, environ: Mapping[str, str] = os.environ) -> S3Credentials:
    """Return the credentials for S3 targets. Raises ConfigError.

    They come from ORCHESTR8_S3_ACCESS_KEY_ID and ORCHESTR8_S3_SECRET_ACCESS_KEY (and _SESSION_TOKEN), or else from the
    file ``backup.credentials``. That file is TOML with the same names in lower case, and must be readable only by its
    owner.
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
                raise ConfigError(f"{file} can be read by others: chmod 600 {quote(str(file))}")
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
    """The values of HTTP_PROXY, HTTPS_PROXY and NO_PROXY."""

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
    is_for_this_process = environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return SystemdEnvironment(
        notify_socket=environ.get("NOTIFY_SOCKET", ""),
        watchdog_seconds=int(microseconds) / 1e6 if is_for_this_process and is_whole_number(microseconds) else 0.0,
        journal="JOURNAL_STREAM" in environ,
        sockets=_inherited_sockets(environ),
        boot_id=environ.get("BOOT_ID", ""),
    )


def _inherited_sockets(environ: Mapping[str, str]) -> dict[str, int]:
    """Return the sockets that systemd passed to this process. Their descriptors start at 3: sd_listen_fds(3)."""
    count = environ.get("LISTEN_FDS", "")
    if environ.get("LISTEN_PID") != str(os.getpid()) or not is_whole_number(count):
        return {}
    names = environ.get("LISTEN_FDNAMES", "").split(":")
    return {name: _FIRST_LISTEN_FD + index for index, name in enumerate(names[: int(count)]) if name}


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
        if not host or not is_whole_number(port):
            raise ConfigError(f"members.{name} is {address!r}: write host:port, for example 10.0.0.11:7443")
        if ":" in host and not host.startswith("["):
            raise ConfigError(f"members.{name} is {address!r}: write an IPv6 address in brackets, [fd00::11]:7443")
    cluster = _check_cidr("network.cluster_cidr", network.cluster_cidr)
    service = _check_cidr("network.service_cidr", network.service_cidr)
    if cluster.overlaps(service):
        raise ConfigError(
            f"network.cluster_cidr {cluster} and network.service_cidr {service} overlap: change one of them"
        )
    if cluster.prefixlen > 24:
        raise ConfigError(f"network.cluster_cidr {cluster} is too small: nodes need a /24 each")
    backup = settings.backup
    if not 0 <= backup.hour <= 23:
        raise ConfigError(f"backup.hour is {backup.hour}: specify an hour of the day (UTC), 0 to 23")
    if not 1 <= backup.keep <= 1000:
        raise ConfigError(f"backup.keep is {backup.keep}: specify how many backups to keep, 1 to 1000")
    first, _, last = network.node_port_range.partition("-")
    if not (is_whole_number(first) and is_whole_number(last) and 1 <= int(first) <= int(last) <= 65535):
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
        raise ConfigError(f"{key} is {text!r}: specify an IP address that the other hosts can reach") from error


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
