"""The CSI drivers that are registered on this node."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from orchestr8.errors import Invalid
from orchestr8.rpc.methods.csi import DriverReport
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.csi.masters import CsiMasters
from orchestr8.worker.agent.plugins.csi.messages import NodeGetCapabilitiesResponse, NodeGetInfoResponse
from orchestr8.worker.agent.plugins.registry import PluginInfo
from orchestr8.worker.grpc.client import call
from orchestr8.worker.grpc.messages import M, Message

CALL_SECONDS = 120.0  # the kubelet's timeout; staging may format a large disk


class RegisteredDriver(msgspec.Struct, frozen=True):
    plugin: PluginInfo
    report: DriverReport
    capabilities: frozenset[int]


async def call_driver(plugin: PluginInfo, method: str, request: Message, response_type: type[M]) -> M:
    return await call(plugin.endpoint, f"csi.v1.Node/{method}", request, response_type, CALL_SECONDS)


class CsiDrivers:
    """The plugin handler for CSI. ``on_registered`` receives the name of each driver that becomes available."""

    def __init__(self, masters: CsiMasters, on_registered: Callable[[str], None]) -> None:
        self._masters = masters
        self._on_registered = on_registered
        self._drivers: list[RegisteredDriver] = []

    def find(self, name: str) -> RegisteredDriver | None:
        return next((each for each in reversed(self._drivers) if each.plugin.name == name), None)

    def require(self, name: str) -> RegisteredDriver:
        if (driver := self.find(name)) is None:
            raise VolumeFailed(f"CSI driver {name} is not registered on this node: install it, or check its pod here")
        return driver

    def reports(self) -> tuple[DriverReport, ...]:
        return tuple(each.report for each in self._drivers)

    async def register(self, plugin: PluginInfo) -> None:
        if not any(version.removeprefix("v").partition(".")[0] == "1" for version in plugin.supported_versions):
            raise Invalid(f"CSI driver {plugin.name} does not support version 1 of CSI")
        info = await call_driver(plugin, "NodeGetInfo", Message(), NodeGetInfoResponse)
        offered = await call_driver(plugin, "NodeGetCapabilities", Message(), NodeGetCapabilitiesResponse)
        topology = info.accessible_topology.segments if info.accessible_topology is not None else {}
        report = DriverReport(plugin.name, info.node_id, info.max_volumes_per_node, topology)
        try:
            msgspec.convert(msgspec.to_builtins(report), DriverReport)  # or masters would reject all drivers with it
        except msgspec.ValidationError as error:
            raise Invalid(f"the response to NodeGetInfo is too large: {error}") from error
        capabilities = frozenset(each.rpc.value for each in offered.capabilities if each.rpc is not None)
        self._drivers.append(RegisteredDriver(plugin, report, capabilities))
        result = await self._masters.report()
        if result is None:  # accept the driver for now, so that it can unmount volumes while no master is reachable
            self._masters.report_due.set()
        elif plugin.name in result.rejected:
            raise Invalid(f"CSI driver {plugin.name} was rejected: {result.rejected[plugin.name]}")
        self._on_registered(plugin.name)

    def unregister(self, plugin: PluginInfo) -> None:
        self._drivers = [each for each in self._drivers if each.plugin is not plugin]
        self._masters.report_due.set()
