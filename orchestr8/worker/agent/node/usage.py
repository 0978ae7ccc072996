"""Reports node and container resource usage every few seconds. The masters do not persist it.

CPU rates are the difference between two samples. A container that started between them counts from zero.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec
import trio

from orchestr8 import limits
from orchestr8.logs import get_logger
from orchestr8.rpc.methods.nodes import ContainerUsage, NodeUsage, PodUsage
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.node.usage_history import UsageHistory
from orchestr8.worker.agent.outbox import Outbox
from orchestr8.worker.runtime.base import ContainerStats, Runtime, RuntimeFailed, RuntimeUnavailable

_FIRST_SECONDS = 2.0  # a short first interval, so that the first report comes early
_STALE_FACTOR = 3  # a sample this many periods old is too stale to compute a rate from


class UsageSample(msgspec.Struct, frozen=True, kw_only=True):
    """Resource usage at one point in time. ``wall_seconds`` is since the epoch; ``containers`` is keyed by ID."""

    wall_seconds: float
    monotonic_seconds: float
    cpu_nanoseconds: int
    memory_bytes: int
    containers: Mapping[str, ContainerStats]
    disk_bytes: int = 0


def report(before: UsageSample, after: UsageSample) -> NodeUsage:
    """Return the usage between two samples."""
    window = max(after.monotonic_seconds - before.monotonic_seconds, 0.001)
    pods: dict[str, list[tuple[str, int, int]]] = {}
    for container in after.containers.values():
        earlier = before.containers.get(container.id)
        since = earlier.cpu_nanoseconds if earlier is not None else 0
        rate = _rate(since, container.cpu_nanoseconds, window)
        pods.setdefault(container.pod_uid, []).append((container.name, rate, container.memory_bytes))
    return NodeUsage(
        at=after.wall_seconds,
        window_seconds=window,
        cpu_nanocores=_rate(before.cpu_nanoseconds, after.cpu_nanoseconds, window),
        memory_bytes=after.memory_bytes,
        pods=tuple(PodUsage(uid, tuple(ContainerUsage(*each) for each in sorted(pods[uid]))) for uid in sorted(pods)),
    )


def _rate(before: int, after: int, window_seconds: float) -> int:
    return max(int((after - before) / window_seconds), 0)


class UsageReporter:
    """Samples and reports usage. A report that cannot be sent is dropped, because a newer one follows soon.

    ``latest`` is the last report, or None. ``api_uid`` maps a pod's local uid to its uid in the API.
    """

    def __init__(
        self,
        host: Host,
        runtime: Runtime,
        outbox: Outbox,
        clock: Clock,
        api_uid: Callable[[str], str],
        history: UsageHistory,
    ) -> None:
        self._history = history
        self._api_uid = api_uid
        self.latest: NodeUsage | None = None
        self._host = host
        self._runtime = runtime
        self._outbox = outbox
        self._clock = clock

    async def run(self) -> None:
        """Report usage until cancelled."""
        before: UsageSample | None = None
        pause_seconds = _FIRST_SECONDS
        while True:
            sample = await self._take_sample()
            if sample is not None:
                fresh = before is not None and (
                    sample.monotonic_seconds - before.monotonic_seconds < _STALE_FACTOR * limits.USAGE_SECONDS
                )
                if before is not None and fresh:
                    self.latest = report(before, sample)
                    self._history.add(self.latest, sample.disk_bytes)
                    pods = tuple(PodUsage(self._api_uid(pod.uid), pod.containers) for pod in self.latest.pods)
                    self._outbox.usage(msgspec.structs.replace(self.latest, pods=pods))
                    pause_seconds = limits.USAGE_SECONDS
                before = sample
            await trio.sleep(pause_seconds)

    async def _take_sample(self) -> UsageSample | None:
        try:
            containers = await self._runtime.stats.containers()
            measured = await self._host.measure("")
        except (RuntimeUnavailable, RuntimeFailed, OSError) as error:
            get_logger().info("failed to sample resource usage", why=str(error))
            return None
        return UsageSample(
            wall_seconds=self._clock.now().timestamp(),
            monotonic_seconds=self._clock.monotonic_seconds(),
            cpu_nanoseconds=measured.cpu_nanoseconds,
            memory_bytes=measured.memory_used_bytes,
            containers={each.id: each for each in containers},
            disk_bytes=measured.node.total_bytes - measured.node.available_bytes,
        )
