"""Chooses the HTTP proxy for a request that leaves the cluster, with the same rules as Go programs. Pure.

Source: Go, golang.org/x/net/http/httpproxy.
"""

from __future__ import annotations

import base64
import ipaddress
import re
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes, urlsplit

from orchestr8.config import ProxyEnvironment
from orchestr8.util.addresses import Address, parse_address, parse_network
from orchestr8.util.names import host_port

DEFAULT_PORTS = {"http": 80, "https": 443}


class ProxyError(OSError):
    """The proxy cannot be used. Users see the message, so it must not contain an address or a password."""


@dataclass(frozen=True, slots=True)
class HttpProxy:
    """An HTTP proxy. ``login`` is the percent-encoded ``user:password``, or ""."""

    host: str
    port: int
    login: str = field(default="", repr=False)

    @property
    def url(self) -> str:
        return f"http://{self.login and f'{self.login}@'}{host_port(self.host, self.port)}"

    @property
    def headers(self) -> dict[str, str]:
        """Return the headers that authenticate a request to the proxy."""
        if not self.login:
            return {}
        return {"Proxy-Authorization": f"Basic {base64.b64encode(unquote_to_bytes(self.login)).decode()}"}


def select_proxy(environment: ProxyEnvironment, scheme: str, host: str, port: int) -> HttpProxy | None:
    """Return the proxy for a server, or None for a direct connection. Raise ProxyError if the variable is invalid."""
    value = {"http": environment.http_proxy, "https": environment.https_proxy}.get(scheme)
    if not value or _bypasses_proxy(environment.no_proxy, host.lower(), port):
        return None
    try:
        url = urlsplit(value if "://" in value else f"http://{value}")
        if url.scheme == "http" and url.hostname:
            login = f"{url.username}:{url.password or ''}" if url.username else ""
            return HttpProxy(url.hostname, url.port or DEFAULT_PORTS["http"], login)
    except ValueError:
        pass  # its message could quote the password
    raise ProxyError(
        f"{scheme.upper()}_PROXY is not supported in this form: set it to http://[USER:PASSWORD@]HOST:PORT"
    )


def _bypasses_proxy(no_proxy: str, host: str, port: int) -> bool:
    address = _address(host)
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    return any(_matches(entry.strip(), host, address, port) for entry in no_proxy.lower().split(","))


def _matches(entry: str, host: str, address: Address | None, port: int) -> bool:
    """Return whether one entry of NO_PROXY covers the server. Names are not resolved, and bad entries match nothing."""
    if entry == "*":
        return True
    if "/" in entry:
        try:
            return address is not None and address in parse_network(entry, strict=False)
        except ValueError:
            return False
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,5})", entry):
        if int(with_port[2]) != port:
            return False
        entry = with_port[1]
    if address is not None:
        return address == _address(entry.strip("[]"))
    if entry.startswith((".", "*.")):
        return host.endswith(entry.removeprefix("*"))
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))


def _address(host: str) -> Address | None:
    try:
        address = parse_address(host)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, ipaddress.IPv6Address) else address
