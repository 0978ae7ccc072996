"""Assigns the devices of device plugins to containers.

An assignment is saved before its container is created, so a restarted worker never gives a device away twice. The
plugin's response is saved too, so a container can restart while its plugin is down. After a reboot the plugin is asked
again, because device files may have changed.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

import msgspec
import trio

from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.devices.checkpoint import DeviceCheckpoint
from orchestr8.worker.agent.plugins.devices.edits import DeviceEdits
from orchestr8.worker.agent.plugins.devices.endpoints import DeviceEndpoint, DeviceEndpoints
from orchestr8.worker.agent.plugins.devices.messages import (
    AllocateResponse,
    ContainerAllocateResponse,
    ContainerDeviceIds,
    DeviceIds,
)
from orchestr8.worker.agent.plugins.directory import DEVICE_PLUGINS
from orchestr8.worker.grpc.messages import Message
from orchestr8.worker.grpc.protocol import GrpcError
from orchestr8.worker.runtime.base import Mount

_CDI_ANNOTATION_PREFIX = "cdi.k8s.io/"


class DeviceAssignment(msgspec.Struct, frozen=True):
    pod_uid: str
    container: str
    ids: list[str]
    boot_id: str
    needs_pre_start: bool
    response: ContainerAllocateResponse


class DevicePlugins:
    """``on_change`` is called when devices have appeared, disappeared or become free."""

    def __init__(self, context: AgentContext, on_change: Callable[[], None]) -> None:
        root = context.settings.kubelet_dir
        self._boot_id = context.facts.boot_id
        self._on_change = on_change
        self._checkpoint = DeviceCheckpoint(root, "device-plugins.json")
        self._assigned: dict[str, list[DeviceAssignment]] = {}  # by resource
        self._allocating: dict[str, trio.Lock] = defaultdict(trio.Lock)
        self._changed = Wakeup()
        self.endpoints = DeviceEndpoints(
            Path(root, DEVICE_PLUGINS), lambda resource: bool(self._assigned.get(resource)), self._changed
        )

    async def load(self) -> None:
        self._assigned = await self._checkpoint.load(dict[str, list[DeviceAssignment]])
        self.endpoints.by_resource.update({resource: DeviceEndpoint() for resource in self._assigned})

    async def save_changes(self) -> None:
        """Save new resources and released devices. Losing this write is safe. Runs until cancelled."""
        while True:
            await self._changed.wait()
            self._on_change()
            with contextlib.suppress(VolumeFailed):
                await self._save()

    def problems(self) -> Iterator[str]:
        for resource, endpoint in self.endpoints.by_resource.items():
            if endpoint.problem:
                yield _unavailable(resource, endpoint)

    def pod_uids(self) -> set[str]:
        return {each.pod_uid for assignments in self._assigned.values() for each in assignments}

    def release(self, pod_uid: str) -> None:
        if pod_uid in self.pod_uids():
            for assignments in self._assigned.values():
                assignments[:] = [each for each in assignments if each.pod_uid != pod_uid]
            self._changed.set()

    async def prepare(
        self, pod_uid: str, container: str, resource: str, count: int, *, instead_of: Collection[str], privileged: bool
    ) -> DeviceEdits:
        """Return a container's devices, which are the same for each of its runs. Raises ConfigMissing or VolumeFailed.

        ``instead_of`` names finished containers of the pod, whose devices may be reused.
        """
        try:
            async with self._allocating[resource]:
                assignments = self._assigned.setdefault(resource, [])
                replaced = [
                    each
                    for each in assignments
                    if each.pod_uid == pod_uid and each.container in (container, *instead_of)
                ]
                own = next(
                    (each for each in replaced if (each.container, each.boot_id) == (container, self._boot_id)), None
                )
                if own is None:
                    own = await self._allocate(pod_uid, container, resource, count, replaced)
                    assignments[:] = [*(each for each in assignments if each not in replaced), own]
                await self._save()
            if own.needs_pre_start:
                await self._connected(resource).call("PreStartContainer", DeviceIds(own.ids), Message)
        except GrpcError as error:
            raise ConfigMissing(f"the device plugin for {resource} failed: {error.message}") from error
        return _edits(own.response, privileged)

    async def _allocate(
        self, pod_uid: str, container: str, resource: str, count: int, replaced: Collection[DeviceAssignment]
    ) -> DeviceAssignment:
        endpoint = self._connected(resource)
        taken = {name for each in self._assigned[resource] if each not in replaced for name in each.ids}
        free = [name for name in endpoint.healthy if name not in taken]
        if len(free) < count:
            raise ConfigMissing(
                f"requested {count} {resource}, but only {len(free)} of {endpoint.capacity} are free and healthy"
            )
        preferred = {name for each in replaced for name in each.ids}
        if not preferred and endpoint.options.get_preferred_allocation_available:
            request = ContainerDeviceIds([DeviceIds(free, count)])
            advice = await endpoint.call("GetPreferredAllocation", request, ContainerDeviceIds)
            preferred = {name for each in advice.containers for name in each.ids}
        ids = sorted(free, key=lambda name: name not in preferred)[:count]
        response = await endpoint.call("Allocate", ContainerDeviceIds([DeviceIds(ids)]), AllocateResponse)
        if not response.containers:
            raise ConfigMissing(f"the device plugin for {resource} sent an empty response to Allocate")
        return DeviceAssignment(
            pod_uid, container, ids, self._boot_id, endpoint.options.pre_start_required, response.containers[0]
        )

    def _connected(self, resource: str) -> DeviceEndpoint:
        endpoint = self.endpoints.by_resource.get(resource) or DeviceEndpoint()
        if endpoint.problem:
            raise ConfigMissing(_unavailable(resource, endpoint))
        return endpoint

    async def _save(self) -> None:
        await self._checkpoint.save({name: self._assigned.get(name, []) for name in self.endpoints.by_resource})


def _unavailable(resource: str, endpoint: DeviceEndpoint) -> str:
    return f"the device plugin for {resource} is unavailable: {endpoint.problem}"


def _edits(response: ContainerAllocateResponse, privileged: bool) -> DeviceEdits:
    mounts = [
        Mount(source=each.host_path, target=each.container_path, read_only=each.read_only) for each in response.mounts
    ]
    devices = [each.name for each in response.cdi_devices]
    for key, names in response.annotations.items():
        devices += filter(None, names.split(",")) if key.startswith(_CDI_ANNOTATION_PREFIX) else ()
    for file in response.devices:
        target = file.container_path or file.host_path
        if privileged:  # Podman 4 ignores the device files of a privileged container
            mounts.append(Mount(source=file.host_path, target=target))
        else:
            devices.append(f"{file.host_path}:{target}:{file.permissions or 'rwm'}")
    return DeviceEdits(environment=response.envs, mounts=tuple(mounts), devices=tuple(devices))
