"""Reports to the leader which Services of applications that may sleep are in use, and how much memory is free.

Requests are seen by the proxies, connections by the kernel, and commands such as `exec` by the agent. Nothing is
observed unless the leader asks, and nothing is sent while nothing is used.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager

import trio

from orchestr8.api.meta import controller_of
from orchestr8.api.network.request_holds import ServiceName, sleep_marks
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import POD_TEMPLATE_HASH
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.workers import SERVICE_USES, SPARE_MEMORY, ServiceUse
from orchestr8.rpc.service import RpcService
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.node.request_holds import proxy_uids
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.network.base import PodNetwork, ServiceClient
from orchestr8.worker.network.families import valid_address

_POLL_SECONDS = 0.5  # TCP repeats a dropped attempt to connect after a second
_USES_MAX = 2_000  # in one message; a use that still matters is reported again


class ServiceUses:
    def __init__(
        self,
        host: Host,
        network: PodNetwork,
        addresses: Addresses,
        assignments: Callable[[], Assignments],
        spare_memory: Callable[[], Awaitable[int]],
    ) -> None:
        self._host, self._network, self._addresses, self._assignments = host, network, addresses, assignments
        self._sessions = Counter[ServiceUse]()
        self._session_began = Wakeup()
        self._services: tuple[Assignments, Mapping[str, ServiceName]] | None = None
        self.service = RpcService(
            SERVICE_USES.streamed_by(self._report), SPARE_MEMORY.answered_by(lambda _: spare_memory())
        )

    @contextmanager
    def session(self, pod: Pod) -> Iterator[None]:
        """Count the pod as used during the block."""
        use = ServiceUse(pod.metadata.namespace, deployment=_deployment_of(pod))
        self._sessions += Counter([use] if use.deployment else [])
        self._session_began.set()
        try:
            yield
        finally:
            self._sessions -= Counter([use])

    async def _report(self, _: None, stream: ReplyStream[list[ServiceUse]]) -> None:
        sending, following = trio.Lock(), dict[str, trio.CancelScope]()

        async def send(uses: Iterable[ServiceUse]) -> None:
            if distinct := list(dict.fromkeys(uses)):
                async with sending:
                    await stream.send(distinct[:_USES_MAX])

        async def report_requests(addresses: Iterable[str]) -> None:
            services = self._sleepy_services()
            await send(ServiceUse(*services[each]) for each in addresses if each in services)

        async def follow_proxy(uid: str) -> None:
            with following[uid]:
                await self._host.follow_proxy_uses(uid, report_requests)
            del following[uid]  # a pod whose volume was not ready is tried again

        await stream.send([])  # from now on, silence means that nothing is used
        async with trio.open_nursery() as nursery:
            proxies, seen = list[str](), None
            while True:
                if seen is not (seen := self._assignments()):
                    proxies = proxy_uids(seen)
                for uid in following.keys() - proxies:
                    following[uid].cancel()
                for uid in (each for each in proxies if each not in following):
                    following[uid] = trio.CancelScope()
                    nursery.start_soon(follow_proxy, uid)
                await send((*self._sessions, *self._connections(self._network.service_clients())))
                with trio.move_on_at(next_tick(_POLL_SECONDS)):
                    await self._session_began.wait()

    def _connections(self, clients: list[ServiceClient]) -> Iterator[ServiceUse]:
        """An address without a pod is the host's if it is waiting. Otherwise its pod has just stopped."""
        if not clients:
            return
        services, pods = self._sleepy_services(), self._assignments().pods()
        for client in (each for each in clients if each.cluster_ip in services):
            (namespace, name), owner = services[client.cluster_ip], self._addresses.pod_at(client.address)
            pod = pods.get(owner[0]) if owner else None
            if pod is not None or client.is_waiting:
                is_neighbour = pod is not None and pod.metadata.namespace == namespace
                yield ServiceUse(namespace, name, _deployment_of(pod) if pod and is_neighbour else "")

    def _sleepy_services(self) -> Mapping[str, ServiceName]:
        """Return the Services of the applications that may sleep, by cluster IP."""
        assignments = self._assignments()
        if self._services is None or self._services[0] is not assignments:
            marked, found = sleep_marks(assignments.slices()), dict[str, ServiceName]()
            for service in assignments.services():
                if (name := (service.metadata.namespace, service.metadata.name)) in marked:
                    addresses = service.spec.cluster_ips or (service.spec.cluster_ip or "",)
                    found |= dict.fromkeys(map(valid_address, addresses), name)
            self._services = assignments, found
        return self._services[1]


def _deployment_of(pod: Pod) -> str:
    owner, suffix = controller_of(pod), f"-{pod.metadata.labels.get(POD_TEMPLATE_HASH)}"
    return owner.name.removesuffix(suffix) if owner and owner.kind == "ReplicaSet" else ""
