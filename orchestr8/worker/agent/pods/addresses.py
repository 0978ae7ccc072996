"""Allocates pod IP addresses, and delays a pod's network setup until its network policies are in effect.

A pod gets one address per IP family for which the node has a pod CIDR, IPv4 first. The addresses are recorded in a
sandbox label. A released address is reused as late as possible.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.api.network.allowed_traffic import PodPolicies, PodPolicy
from orchestr8.errors import Unavailable
from orchestr8.logs import get_logger
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.network import families, ipam
from orchestr8.worker.network.base import NetworkFailed, PodNetwork

WAIT_SECONDS = 5.0  # after this, the pod gets an event and retries


class Addresses:
    """Tracks the IP addresses of each pod. ``on_change`` is called after every change."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._pool: ipam.Pool | None = None
        self._cidrs: tuple[str, ...] = ()
        self._closed = "no master has assigned one"
        self._by_pod: dict[str, tuple[str, ...]] = {}
        self._by_address: dict[str, str] = {}
        self._on_change = on_change

    @property
    def cidrs(self) -> tuple[str, ...]:
        return self._cidrs

    def use(self, cidrs: tuple[str, ...]) -> None:
        """Allocate from these CIDRs from now on. Idempotent. Raises ValueError.

        If a second IP family is added later, it applies only to new pods; running pods keep their addresses.
        """
        cidr = families.first(4, cidrs)
        if self._pool is None or cidr != self._pool.cidr:
            self._pool = ipam.pool(cidr, self._in_use())
        self._cidrs, self._closed = cidrs, ""

    def close(self, why: str) -> None:
        """Stop allocating addresses until ``use`` is called again. Existing pods keep theirs."""
        self._closed = why

    def by_pod(self) -> dict[str, tuple[str, ...]]:
        """Return the addresses of each pod by its uid."""
        return dict(self._by_pod)

    def pod_at(self, ip: str) -> tuple[str, tuple[str, ...]] | None:
        """Return the uid and all addresses of the pod that has this address."""
        uid = self._by_address.get(ip)
        return None if uid is None else (uid, self._by_pod[uid])

    def adopt(self, pod_uid: str, ips: tuple[str, ...]) -> None:
        """Record the addresses of a pod that is already running."""
        self._by_pod[pod_uid] = ips
        self._changed()

    def take(self, pod_uid: str) -> tuple[str, ...]:
        """Return the pod's addresses, allocating them on the first call.

        Raises Unavailable if the node has no pod CIDR yet, and LimitExceeded if the CIDR is exhausted.
        """
        if pod_uid in self._by_pod:
            return self._by_pod[pod_uid]
        if self._pool is None or self._closed:
            raise Unavailable(f"this node has no pod CIDR yet: {self._closed}")
        ip, self._pool = ipam.allocate(self._pool, self._in_use())
        self._by_pod[pod_uid] = ipam.pod_addresses(ip, self._cidrs)
        self._changed()
        return self._by_pod[pod_uid]

    def release(self, pod_uid: str) -> None:
        ips = self._by_pod.pop(pod_uid, ())
        self._changed()
        if ips and self._pool is not None:
            self._pool = ipam.release(self._pool, ips[0])

    def _changed(self) -> None:
        self._by_address = {ip: uid for uid, ips in self._by_pod.items() for ip in ips}
        self._on_change()

    def _in_use(self) -> tuple[str, ...]:
        return tuple(ips[0] for ips in self._by_pod.values() if ips)


def from_label(text: str) -> tuple[str, ...]:
    """Parse the addresses in a sandbox label: ``10.70.1.5`` or ``10.70.1.5,fd00:70:0:1::5``."""
    return tuple(part for part in text.split(",") if part)


def to_label(ips: tuple[str, ...]) -> str:
    return ",".join(ips)


class PolicyGate:
    """Blocks a pod's network setup until the policies that select it are in effect."""

    def __init__(self) -> None:
        self._in_force: dict[str, PodPolicy] = {}
        self._why = "the node has not applied its rules yet"
        self._changed = trio.Event()

    def put(self, policies: PodPolicies) -> None:
        """Record that these policies are now in effect."""
        self._in_force = {pod.pod_uid: pod for pod in policies.pods}
        self._notify()

    def fail(self, why: str) -> None:
        """Record why the policies could not be applied."""
        self._why = why
        self._notify()

    async def wait(self, pod_uid: str, policy_of_pod: Callable[[], PodPolicy | None]) -> None:
        """Wait until the pod's desired policy is in effect, or until it needs none. Raises NetworkFailed on timeout."""
        with trio.move_on_after(WAIT_SECONDS):
            while (policy := policy_of_pod()) is not None and self._in_force.get(pod_uid) != policy:
                await self._changed.wait()
            return
        raise NetworkFailed(f"the pod's network policies are not in effect: {self._why}")

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()


async def adopt_links(network: PodNetwork, addresses: Addresses, assignments: Assignments) -> None:
    """Adopt the addresses of running pods before the runtime lists them, so that their hostPort rules are kept."""
    pods = assignments.pods()
    try:
        attached = await network.attached()
    except NetworkFailed as error:
        get_logger().warning("failed to list pod network interfaces", why=error.message)
        return
    for uid, ips in attached.items():
        if ips and uid in pods:
            addresses.adopt(uid, ips)
