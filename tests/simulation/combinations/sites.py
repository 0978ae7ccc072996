"""The sites, their client, and the periods in which a request to them may fail."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import Database
from tests.simulation.combinations.programs import BLOG, DATABASES, OK, database_of
from tests.simulation.combinations.proxies import NO_PROXY, Proxies
from tests.simulation.procedures.harness import SimulatedCluster

NAMESPACE = "default"
_REQUEST_INTERVAL_SECONDS = (0.3, 1.3)
_QUIET_INTERVAL_SECONDS = (5.0, 16.0)


@dataclass
class Request:
    write: str
    sent_at: float
    ended_at: float = math.inf
    outcome: str = ""


@dataclass(eq=False)
class Site:
    """An application with a host name. It has a row in its database for each write.

    Its *stores* are named after the Deployments that mount them: the database, and the application if it has a volume.
    If it is a Compose project, ``project`` says how it migrates (descriptions.py), and it also has a worker.
    """

    app: str
    namespace: str
    has_volume: bool
    project: str = ""
    requests: list[Request] = field(default_factory=list)
    is_deleted: bool = False
    quiet_until: float = 0.0  # until then, its client leaves it time to fall asleep
    rests_until: float = 0.0  # until then, its client sends nothing
    rested_at: float = 0.0

    @property
    def host(self) -> str:
        """The blog's is longer, because `clone --host` replaces the shortest name, which must be the shop's."""
        return f"{'www.' * (self.app == BLOG)}{self.app}.{self.namespace}.test"

    @property
    def worker(self) -> str:
        return f"{self.app}-worker"

    @property
    def ingress(self) -> str:
        return f"{self.app}-ingress" if self.project else self.app

    @property
    def database(self) -> str:
        return database_of(self.app)

    @property
    def stores(self) -> tuple[str, ...]:
        return (self.database, self.app) if self.has_volume else (self.database,)

    def line(self, store: str, write: str) -> str:
        return f"row {self.app} {write}" if store == self.database else write

    def acknowledged(self, before: float = math.inf) -> list[Request]:
        return [each for each in self.requests if each.outcome == OK and each.ended_at <= before]

    def answered_since(self, time: float) -> bool:
        return any(each.sent_at >= time for each in self.acknowledged())


@dataclass(eq=False)
class Excuse:
    """An injected fault or an order to stop. It covers the failures for which ``applies`` is true when they happen.

    Once it is lifted, it ends for each site with the first request that succeeds.
    """

    applies: Callable[[Site, str], bool]
    lifted_at: float = math.inf

    def covers(self, site: Site, request: Request) -> bool:
        has_recovered = any(self.lifted_at <= each.sent_at <= request.sent_at for each in site.acknowledged())
        return not has_recovered and self.applies(site, request.outcome)


class Client:
    """Writes to each site about once a second, and never repeats a request that may have reached a pod.

    It stands in for the floating address too: it avoids cordoned nodes, and moves on when a proxy's host is off.
    """

    def __init__(self, cluster: SimulatedCluster, proxies: Proxies, on_end: Callable[[Site, Request], None]) -> None:
        self._cluster, self._proxies, self._on_end = cluster, proxies, on_end

    async def visit(self, site: Site) -> None:
        world = self._cluster.world
        while not site.is_deleted:
            site.requests.append(request := Request(f"{site.namespace}-{len(site.requests)}", trio.current_time()))
            world.nursery.start_soon(self._send, site, request)
            is_quiet = trio.current_time() < site.quiet_until
            await trio.sleep(
                world.random.uniform(*(_QUIET_INTERVAL_SECONDS if is_quiet else _REQUEST_INTERVAL_SECONDS))
            )
            while trio.current_time() < site.rests_until:
                site.rested_at = trio.current_time()
                await trio.sleep(0.5)

    async def _send(self, site: Site, request: Request) -> None:
        outcome = NO_PROXY
        while outcome == NO_PROXY and (running := self._proxies.running()):
            cordoned = {each.metadata.name for each in self._cluster.view.list(Node) if each.spec.unschedulable}
            preferred = [each for each in running if each.worker.name not in cordoned] or running
            proxy = self._cluster.world.random.choice(preferred)
            outcome = await self._proxies.request(proxy, site.host, request.write)
        request.outcome, request.ended_at = outcome, trio.current_time()
        self._on_end(site, request)


def claim_of(cluster: SimulatedCluster, namespace: str, store: str) -> str:
    """Return the name of the claim that a store's Deployment uses now."""
    if store not in DATABASES:
        return f"{store}-data"
    deployment = cluster.view.get(Deployment, namespace, store)
    return Database.of(codec.to_builtins(deployment)).claim if deployment is not None else ""


def volume_of(cluster: SimulatedCluster, namespace: str, store: str) -> PersistentVolume | None:
    claim = cluster.view.get(PersistentVolumeClaim, namespace, claim_of(cluster, namespace, store))
    return cluster.view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim is not None else None


def node_of(cluster: SimulatedCluster, namespace: str, store: str) -> str:
    volume = volume_of(cluster, namespace, store)
    return storage.node_of(volume) if volume is not None else ""


def read_store(cluster: SimulatedCluster, namespace: str, store: str) -> list[str]:
    """Return the lines that a new pod of the store's Deployment would find."""
    if (volume := volume_of(cluster, namespace, store)) is None:
        return []
    disk = cluster.world.workers[storage.node_of(volume)].host.volumes
    return disk.data.get(volume.metadata.name, b"").decode().splitlines()
