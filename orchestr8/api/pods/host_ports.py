"""List a pod's host ports and detect conflicts between pods."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.pods.pod import Pod

ANY_ADDRESS = "0.0.0.0"

HostPort = tuple[str, str, int]  # (address of the node or ANY_ADDRESS, protocol, port)


def host_ports(pod: Pod) -> tuple[HostPort, ...]:
    ports = {
        (port.host_ip or ANY_ADDRESS, port.protocol or "TCP", port.host_port)
        for container in (*pod.spec.containers, *pod.spec.init_containers)
        for port in container.ports
        if port.host_port
    }
    return tuple(sorted(ports))


def is_taken(port: HostPort, used: Iterable[HostPort]) -> bool:
    """Return whether ``port`` conflicts with any port in ``used``. ANY_ADDRESS overlaps every address."""
    address, protocol, number = port
    return any(
        number == other_number and protocol == other_protocol and (address == other or ANY_ADDRESS in (address, other))
        for other, other_protocol, other_number in used
    )
