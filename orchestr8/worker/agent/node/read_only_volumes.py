"""Reports the thin volumes that have turned read-only, and brings them back as soon as the node's disk has room.

Their containers are killed and restart in place, because a node under disk pressure would accept no replacement pod.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

import trio

from orchestr8.api.core.events import EventSubject
from orchestr8.api.meta import ObjectReference
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import READ_ONLY_VOLUME_CONDITION
from orchestr8.logs import get_logger
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.node.network import ConditionRow

_CHECK_SECONDS, _RETRY_SECONDS = 5.0, 2.0
_RELAPSE_BACKOFF, _RELAPSE_SECONDS = Backoff(2.0, 300.0), 600.0  # a damaged file system fails again at once
_NAMED_MAX = 5
_CAUSE = "turned read-only after a failed write, as happens when the node's disk is full"


class ReadOnlyVolumes:
    """``on_change`` is called when ``conditions`` changes, and ``notify_pod`` when a pod's volume is back."""

    def __init__(self, context: AgentContext, on_change: Callable[[], None], notify_pod: Callable[[str], None]) -> None:
        self._context = context
        self._on_change = on_change
        self._notify_pod = notify_pod
        self._failed: dict[str, str] = {}  # by volume: its claim
        self._recoveries: dict[str, tuple[float, float]] = {}  # by volume: the last one's time and delay

    @property
    def conditions(self) -> tuple[ConditionRow, ...]:
        claims = sorted(self._failed.values())
        more = f" and {len(claims) - _NAMED_MAX} more" if len(claims) > _NAMED_MAX else ""
        message = f"the volume of {', '.join(claims[:_NAMED_MAX])}{more} {_CAUSE}"
        return ((READ_ONLY_VOLUME_CONDITION, True, READ_ONLY_VOLUME_CONDITION, message),) if claims else ()

    def refusal(self, pod: Pod) -> str:
        """Return why no container of the pod may start now, or ""."""
        return next((f"the volume of {each} {_CAUSE}" for each in self._failed.values() if each in _claims(pod)), "")

    async def run(self) -> None:
        """Run until cancelled. Each volume has its own task, because its lock can be held for minutes."""
        async with trio.open_nursery() as nursery:
            while True:
                assignments = self._context.assignments()
                names = await self._context.host.volumes.find_read_only() if assignments.volumes() else frozenset()
                for volume in filter(None, map(assignments.volume, sorted(names - self._failed.keys()))):
                    claim = volume.spec.claim_ref or ObjectReference()
                    self._failed[volume.metadata.name] = _describe(claim.namespace or "", claim.name or "")
                    nursery.start_soon(self._recover, volume)
                await trio.sleep_until(next_tick(_CHECK_SECONDS))

    async def _recover(self, volume: PersistentVolume) -> None:
        name, outbox = volume.metadata.name, self._context.outbox
        claim, regarding = self._failed[name], EventSubject("PersistentVolume", name, uid=volume.metadata.uid)
        try:
            get_logger().error("a volume has turned read-only", volume=name)
            message = f"The volume of {claim} {_CAUSE}. Its containers are stopped until it can be mounted again"
            outbox.event(regarding, "Warning", READ_ONLY_VOLUME_CONDITION, message)
            self._on_change()
            recovered_at, delay_seconds = self._recoveries.get(name, (-math.inf, 0))
            is_relapse = trio.current_time() - recovered_at < _RELAPSE_SECONDS
            await trio.sleep(delay_seconds := _RELAPSE_BACKOFF.following(delay_seconds) if is_relapse else 0)
            if await self._remount(regarding):
                self._recoveries[name] = trio.current_time(), delay_seconds
                outbox.event(regarding, "Normal", "VolumeRemounted", f"The volume of {claim} is writable again")
        finally:
            del self._failed[name]
            self._on_change()
            for uid, pod in self._context.assignments().pods().items():
                if claim in _claims(pod):
                    self._notify_pod(uid)

    async def _remount(self, volume: EventSubject) -> bool:
        """Return False if the volume has left this node first."""
        reported = False
        while self._context.assignments().volume(volume.name) is not None:
            try:
                await self._context.host.volumes.remount(volume.name)
                return True
            except VolumeFailed as error:
                if not reported:
                    get_logger().warning("failed to mount a volume again", volume=volume.name, why=error.message)
                    self._context.outbox.event(volume, "Warning", "FailedMount", error.message)
                reported = True
            await trio.sleep(_RETRY_SECONDS)
        return False


def _claims(pod: Pod) -> Iterable[str]:
    return (_describe(pod.metadata.namespace, each.claim) for each in claims_of(pod))


def _describe(namespace: str, claim: str) -> str:
    return f"claim {namespace}/{claim}"
