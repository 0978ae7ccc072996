"""Has DRA plugins prepare a ResourceClaim's devices for its first pod on the node, and unprepare them after its last.

A claim is recorded before it is prepared, so it is unprepared even if the call timed out or the worker crashed. Source:
Kubernetes, "Dynamic Resource Allocation".
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator

import msgspec
import trio

from orchestr8.api.devices.claims import ResourceClaim
from orchestr8.error_boundary import raising
from orchestr8.errors import Invalid
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.outbox import pod_event_recorder
from orchestr8.worker.agent.plugins.devices import messages
from orchestr8.worker.agent.plugins.devices.checkpoint import DeviceCheckpoint
from orchestr8.worker.agent.plugins.registry import PluginInfo
from orchestr8.worker.grpc.client import call
from orchestr8.worker.grpc.messages import M
from orchestr8.worker.grpc.protocol import GrpcError

_SERVICES = ("v1.DRAPlugin", "v1beta1.DRAPlugin")
_CALL_SECONDS = 45.0  # the kubelet's timeout
_RETRY_SECONDS = 5.0
_NO_RESULT = "its response does not mention the claim"


class PreparedClaim(msgspec.Struct):
    """One driver's part of a claim. ``boot_id`` is set only while the devices are certainly prepared."""

    driver: str
    claim: messages.DraClaim
    pod_uids: set[str] = set()
    boot_id: str = ""
    devices: list[messages.PreparedDevice] = []


class DraPlugins:
    """The plugin handler for DRA. ``on_change`` is called when a plugin has registered or a pod has been released."""

    def __init__(self, context: AgentContext, on_change: Callable[[], None]) -> None:
        self._context = context
        self._on_change = on_change
        self._checkpoint = DeviceCheckpoint(context.settings.kubelet_dir, "dra-claims.json")
        self._plugins: list[PluginInfo] = []
        self._claims: dict[str, PreparedClaim] = {}  # by claim UID and driver
        self._locks: dict[str, trio.Lock] = {}
        self._unpreparing: dict[str, str] = {}  # the last error, by the same key
        self._nursery: trio.Nursery

    async def load(self) -> None:
        self._claims = await self._checkpoint.load(dict[str, PreparedClaim])

    def start(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery

    async def register(self, plugin: PluginInfo) -> None:
        if set(plugin.supported_versions).isdisjoint(_SERVICES):
            raise Invalid(f"DRA driver {plugin.name} supports neither {' nor '.join(_SERVICES)}")
        self._plugins.append(plugin)
        self._on_change()

    def unregister(self, plugin: PluginInfo) -> None:
        self._plugins = [each for each in self._plugins if each is not plugin]

    def problems(self) -> Iterator[str]:
        """Yield the failures that no pod is left to report."""
        pods = self._context.assignments().pods()
        return (why for key, why in self._unpreparing.items() if why and self._claims[key].pod_uids.isdisjoint(pods))

    def pod_uids(self) -> set[str]:
        return {uid for each in self._claims.values() for uid in each.pod_uids}

    async def prepare(
        self, pod_uid: str, claim: ResourceClaim, driver: str, requests: Collection[str | None]
    ) -> list[str]:
        """Return the CDI devices of these requests, where None means all. Raises ConfigMissing or VolumeFailed."""
        meta, key = claim.metadata, f"{claim.metadata.uid}/{driver}"
        if key in self._unpreparing:
            raise ConfigMissing(f'DRA driver {driver} is still releasing resourceclaim "{meta.name}" from its last pod')
        if key not in self._claims:
            self._require(driver)  # without a record, the pod can be deleted although the driver is missing
            self._claims[key] = PreparedClaim(driver, messages.DraClaim(meta.namespace, meta.uid, meta.name))
        record = self._claims[key]
        record.pod_uids.add(pod_uid)
        async with self._locks.setdefault(key, trio.Lock()):
            await self._checkpoint.save(self._claims)
            if record.boot_id != self._context.facts.boot_id:
                response = await self._call(record, "NodePrepareResources", messages.NodePrepareResourcesResponse)
                result = response.claims.get(meta.uid, messages.PrepareResult(error=_NO_RESULT))
                if result.error:
                    raise _failure(record, "NodePrepareResources", result.error)
                record.boot_id, record.devices = self._context.facts.boot_id, result.devices
                await self._checkpoint.save(self._claims)
        return [name for each in record.devices if _is_requested(each, requests) for name in each.cdi_device_ids]

    def release(self, pod_uid: str) -> None:
        for key, record in self._claims.items():
            if record.pod_uids != {pod_uid}:
                record.pod_uids.discard(pod_uid)
            elif key not in self._unpreparing:
                self._unpreparing[key] = ""
                self._nursery.start_soon(self._unprepare_with_retries, key, pod_uid)

    async def _unprepare_with_retries(self, key: str, pod_uid: str) -> None:
        while problem := await self._unprepare(self._claims[key]):
            pod = self._context.assignments().pods().get(pod_uid)
            if problem != self._unpreparing[key] and pod is not None:
                pod_event_recorder(self._context.outbox)(pod, "Warning", "FailedUnprepare", problem)
            self._unpreparing[key] = problem
            await trio.sleep(_RETRY_SECONDS)
        del self._claims[key], self._unpreparing[key]
        self._locks.pop(key, None)
        self._on_change()
        with contextlib.suppress(VolumeFailed):  # a restarted worker would only unprepare the claim again
            await self._checkpoint.save(self._claims)

    async def _unprepare(self, record: PreparedClaim) -> str:
        """Return why unpreparing failed, or ""."""
        record.boot_id = ""
        try:
            with raising(
                VolumeFailed, "the release of a ResourceClaim", (ConfigMissing, VolumeFailed), claim=record.claim.name
            ):
                await self._checkpoint.save(self._claims)
                response = await self._call(record, "NodeUnprepareResources", messages.NodeUnprepareResourcesResponse)
        except (ConfigMissing, VolumeFailed) as error:
            return error.message
        why = response.claims.get(record.claim.uid, messages.UnprepareResult(_NO_RESULT)).error
        return why and _failure(record, "NodeUnprepareResources", why).message

    async def _call(self, record: PreparedClaim, method: str, response_type: type[M]) -> M:
        plugin = self._require(record.driver)
        service = next(each for each in _SERVICES if each in plugin.supported_versions)
        path, request = f"k8s.io.kubelet.pkg.apis.dra.{service}/{method}", messages.DraRequest([record.claim])
        try:
            return await call(plugin.endpoint, path, request, response_type, _CALL_SECONDS)
        except GrpcError as error:
            raise _failure(record, method, error.message) from error

    def _require(self, driver: str) -> PluginInfo:
        for plugin in reversed(self._plugins):
            if plugin.name == driver:
                return plugin
        raise ConfigMissing(f"DRA driver {driver} is not registered on this node: install it, or check its pod here")


def _failure(record: PreparedClaim, method: str, why: str) -> ConfigMissing:
    return ConfigMissing(
        f'DRA driver {record.driver} failed in {method} for resourceclaim "{record.claim.name}": {why:.700}'
    )


def _is_requested(device: messages.PreparedDevice, requests: Collection[str | None]) -> bool:
    """A device without request names belongs to every request. A subrequest counts as its parent."""
    names = {name.partition("/")[0] for name in device.request_names}
    return any(request is None or not names or request in names for request in requests)
