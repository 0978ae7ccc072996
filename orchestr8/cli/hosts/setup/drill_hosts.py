"""Works out which addresses a drill's host may reach, before it is closed."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from orchestr8 import config
from orchestr8.api.network.load_balancer import parse_range
from orchestr8.backup.restic.address import parse_address
from orchestr8.util.digits import is_whole_number

_DEFAULT_PORTS = {"http": 80, "https": 443}
_SSH_PORT, _DNS_PORT = 22, 53
_SHARE_PORTS = (111, 445, 2049, 20048)  # NFS with its helpers, and SMB


def resolve(hosts: Iterable[str]) -> tuple[str, ...]:
    """Replace names with their addresses. A name that this host cannot resolve leads nowhere."""
    return tuple(sorted({address for host in hosts for address in _addresses_of(host)}))


def _addresses_of(host: str) -> Iterator[str]:
    try:
        first, last = parse_range(host)
    except ValueError:
        with contextlib.suppress(OSError, UnicodeError):
            yield from (str(each[4][0]).partition("%")[0] for each in socket.getaddrinfo(host, None))
    else:
        yield str(first) if first == last else f"{first}-{last}"


def target_server(address: str) -> tuple[str, tuple[int, ...]]:
    """Return the host and the ports that serve a backup target. The host is "" for a directory on this host's disk."""
    target = parse_address(address)
    if target.scheme == "s3":
        url = urlsplit(target.endpoint)
        return url.hostname or "", (url.port or _DEFAULT_PORTS[url.scheme],)
    if target.scheme == "sftp":
        return target.host, (target.port or _SSH_PORT,)
    return share_server(Path(target.path).resolve(), Path("/proc/self/mounts").read_text()), _SHARE_PORTS


def share_server(directory: Path, mounts: str) -> str:
    """Return the address of the server from which the directory is mounted, or "". Source: proc_pid_mounts(5)."""
    server = ""
    for _, place, _, options, *_ in map(str.split, mounts.splitlines()):
        if directory.is_relative_to(place.replace("\\040", " ")):  # a later mount hides the earlier ones
            server = dict(each.partition("=")[::2] for each in options.split(",")).get("addr", "")
    return server


def open_ports(address: str, registries: Iterable[str]) -> tuple[int, ...]:
    """Return the TCP ports of DNS, the web, this host's HTTP proxy, the registries and an S3 target."""
    ports = {_DNS_PORT, *_DEFAULT_PORTS.values()}
    if parse_address(address).scheme == "s3":  # its addresses may change
        ports.update(target_server(address)[1])
    proxies = config.proxy_environment()
    for each in (*registries, proxies.http_proxy, proxies.https_proxy):
        if is_whole_number(port := each.rstrip("/").rpartition(":")[2]) and 0 < int(port) < 1 << 16:
            ports.add(int(port))
    return tuple(sorted(ports))
