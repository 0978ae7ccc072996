"""What a container listens on while the port of its startup probe is closed. Pure.

The node appends this to the probe's event, from which users and releases read it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import NamedTuple

from orchestr8.util.listening_sockets import ListeningSocket

_PORTS_MAX = 20
_LOOPBACK = "127.0.0.1:"
_TEXT = re.compile(
    # Nodes of the previous release write "is closed to".
    r"; port (\d{1,5}) (?:refuses connections from|is closed to) other pods, "
    r"and the container listens on ([\d.:, ]+|no port)"
    r"(?:; its image exposes ([\d, ]+))?\Z"
)
_REFUSED = re.compile(r'(?:dial tcp |Get "https?://)[^\s/]{1,45}:(\d{1,5})[/:"][^;]{0,400}Connection refused')
# Debuggers, JMX, Erlang's port mapper, the databases of an init script, metrics, and the ports that the kernel chooses.
_SIDE_PORTS = (
    {2345, 5005, 5678, 5858, 8787, 9003, 9229},
    {1099, 4369, 9010},
    {3306, 5432, 6379, 11211, 27017},
    {2019, 2020, 2112, 6060, 8081, 9001},
    range(9090, 10_000),
    range(32_768, 65_536),
)


class ClosedPort(NamedTuple):
    """``public`` are the ports on which the container accepts other pods, and ``exposed`` those of its image."""

    port: int
    public: tuple[int, ...] = ()
    loopback: tuple[int, ...] = ()
    exposed: tuple[int, ...] = ()

    @classmethod
    def of(cls, port: int, sockets: Collection[ListeningSocket], exposed: Iterable[int]) -> ClosedPort:
        def first(ports: Iterable[int]) -> tuple[int, ...]:
            return tuple(sorted(set(ports), key=lambda each: (each != port, each))[:_PORTS_MAX])

        public = {each.port for each in sockets if not each.is_loopback}
        return cls(port, first(public), first({each.port for each in sockets} - public), first(exposed))

    @classmethod
    def parse(cls, message: str) -> ClosedPort | None:
        if (match := _TEXT.search(message)) is None:
            return None
        sockets = re.findall(r"(127\.0\.0\.1:)?(\d{1,5})", match[2])
        listening = [ListeningSocket(int(port), bool(host)) for host, port in sockets]
        return cls.of(int(match[1]), listening, map(int, re.findall(r"\d{1,5}", match[3] or "")))

    def __str__(self) -> str:
        sockets = ", ".join([*map(str, self.public), *(f"{_LOOPBACK}{each}" for each in self.loopback)])
        exposed = f"; its image exposes {', '.join(map(str, self.exposed))}" if self.exposed else ""
        listening = f"the container listens on {sockets or 'no port'}{exposed}"
        return f"port {self.port} refuses connections from other pods, and {listening}"

    def likely_ports(self, served: Collection[int]) -> list[int]:
        """Return the open ports that may be the application's own. Earlier versions have ``served`` on some."""
        return [each for each in self.public if each in (*self.exposed, *served) or not _is_side_port(each)]

    def advice(self, served: Collection[int]) -> str:
        """Return how to make the port and the server agree, or "" if nothing shows that they differ."""
        if self.port in self.loopback:
            return "make the server listen on 0.0.0.0, because 127.0.0.1 accepts only connections from its own pod"
        if not (ports := self.likely_ports(served)):
            return ""
        later = f", or add `EXPOSE {self.port}` if that port opens later" * self.is_wrong(served)
        return f"deploy with --port {' or '.join(map(str, ports))}{later}"

    def is_wrong(self, served: Collection[int]) -> bool:
        """A slow starter may open another port first, so a port that the image or an earlier version names stands."""
        if self.port in (*self.exposed, *self.public, *self.loopback):
            return False
        if self.port in served:
            return any(each in self.exposed and not _is_side_port(each) for each in self.public)
        return bool(self.likely_ports(served))


def find_refused_port(message: str) -> int | None:
    """Return the port that has refused the connection of a probe."""
    match = _REFUSED.search(message)
    return int(match[1]) if match else None


def describe_wait(reason: str, cause: str) -> str:
    """Return a pod's problem for a progress line. A closed port is normal during a start, so it is not an error."""
    closed = ClosedPort.parse(cause)
    port = closed.port if closed else find_refused_port(cause)
    return f"waiting for port {port}" if port and reason == "Unhealthy" else cause


def without_ports(message: str) -> str:
    return _TEXT.sub("", message)


def _is_side_port(port: int) -> bool:
    return any(port in each for each in _SIDE_PORTS)
