"""The groups of ports that a host's roles need. Pure.

NodePorts need no rule, because their traffic is forwarded to pods. VXLAN's port is left out: it is not authenticated,
and a node reports it if the cluster ever needs it.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from orchestr8.config import MasterSection, WorkerSection

MASTER, WORKER, INGRESS = NAMES = ("orchestr8-master", "orchestr8-worker", "orchestr8-ingress")
INGRESS_PORTS = (80, 443)
_WIREGUARD_PORTS = (51820, 51821)


@dataclass(frozen=True, slots=True)
class FirewallService:
    """An application profile of ufw, or a service of firewalld. ``ports`` are (number, protocol)."""

    name: str
    purpose: str
    ports: tuple[tuple[int, str], ...]

    def __str__(self) -> str:
        return f"{', '.join(f'{port}/{protocol}' for port, protocol in self.ports)} ({self.purpose})"


def needed_services(
    master: MasterSection | None, worker: WorkerSection | None, ports_in_use: Collection[int]
) -> list[FirewallService]:
    """Return the services of the roles whose settings are given.

    If another program listens on an Ingress port, opening the port would expose that program instead.
    """
    services = []
    if master is not None:
        ports = ((master.api_port, "tcp"), (master.rpc_port, "tcp"))
        services.append(FirewallService(MASTER, "API and cluster traffic", ports))
    if worker is not None:
        kubelet = [(worker.kubelet_port, "tcp")] if worker.kubelet_port else []
        tunnels = [(port, "udp") for port in _WIREGUARD_PORTS]
        services.append(FirewallService(WORKER, "WireGuard" + " and kubelet API" * len(kubelet), (*tunnels, *kubelet)))
        if not any(port in ports_in_use for port in INGRESS_PORTS):
            services.append(FirewallService(INGRESS, "Ingress", tuple((port, "tcp") for port in INGRESS_PORTS)))
    return services
