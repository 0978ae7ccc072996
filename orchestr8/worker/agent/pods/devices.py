"""Knows which devices this node has, and which container has which of them.

Pods ask for devices as extended resources, which come from three sources: patterns of device files from the settings,
CDI files (each kind is a resource, each device a unit), and graphics cards that the kernel shows. A *unit* is what one
container gets of one piece: device files, or the name of a CDI device, which the runtime turns into files, mounts and
variables. The scheduler allocates the same units to ResourceClaims, and all containers that name a claim share them.

A label of each container remembers its devices, so that a restart of the agent forgets nothing; they are free again
when the pod has ended. Sources: Kubernetes, "Extended Resources"; Container Device Interface specification 0.5 to 1.0.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

import msgspec
import yaml

from orchestr8.api.devices.node_devices import device_name
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.devices import HostDevices

LABEL_DEVICES = "io.orchestr8.container.devices"
LABEL_CLAIMED_DEVICES = "io.orchestr8.container.claimed-devices"
_SEPARATOR = "\n"

HeldDevices = Mapping[str, tuple[str, ...]]  # resource -> ids of units
SHARES_MAX = 1000
_CDI_EVERYTHING = "all"  # a device of this name stands for all the others
_GPU_RESOURCES = {"0x1002": "amd.com/gpu", "0x8086": "gpu.intel.com/i915"}  # NVIDIA's need CDI: libraries come along
_AMD_COMPUTE = "/dev/kfd"


class ClaimedDevice(msgspec.Struct, frozen=True):
    """Names a device of a claim as the node's ResourceSlices do. With ``has_admin_access`` others may have it too."""

    name: str
    claim_uid: str
    has_admin_access: bool = False


class DeviceManager:
    """Gives devices to containers. ``patterns``: the device files that the settings offer."""

    def __init__(self, patterns: Mapping[str, Sequence[DevicePattern]]) -> None:
        self._asked = patterns
        self._inventory: Inventory = dict.fromkeys(patterns, ())
        self._held: dict[tuple[str, str], HeldDevices] = {}  # (pod uid, container name) -> what it has
        self._claimed: dict[tuple[str, str], HeldDevices] = {}  # the same by claims: claim uid -> names of devices
        self._complaints: tuple[str, ...] = ()

    async def refresh(self, host: Host) -> None:
        """Look at the host's devices again."""
        patterns = [one.pattern for patterns in self._asked.values() for one in patterns]
        self._inventory, complaints = inventory(self._asked, await host.devices(tuple(patterns)))
        for complaint in complaints:
            if complaint not in self._complaints:
                get_logger().warning("a CDI file cannot be used", why=complaint)
        self._complaints = complaints

    def capacity(self) -> dict[str, int]:
        """Return how many units there are of each resource."""
        return {resource: len(units) for resource, units in self._inventory.items()}

    def unit_ids(self) -> dict[str, tuple[str, ...]]:
        return {resource: tuple(unit.id for unit in units) for resource, units in self._inventory.items()}

    def labels(self, pod_uid: str, container: str) -> dict[str, str]:
        """Return the labels by which a container remembers what it has taken."""
        key = (pod_uid, container)
        return {name: _label(held[key]) for name, held in self._by_label().items() if key in held}

    def adopt(self, pod_uid: str, container: str, labels: Mapping[str, str]) -> None:
        """Note which devices a container has that was found running."""
        for name, held in self._by_label().items():
            if labels.get(name):
                held[(pod_uid, container)] = _read(labels[name])

    def take(
        self,
        pod_uid: str,
        container: str,
        counts: Mapping[str, int],
        *,
        instead_of: Sequence[str],
        allocated: Collection[str] = (),
    ) -> HeldDevices:
        """Return what the container has from now on; the same at each call, as long as it is there.

        ``instead_of``: containers of the pod that have ended for good and whose devices are free for it.
        ``allocated``: names of devices that are kept for claims. Raises ConfigMissing when there are not enough.
        """
        for name in instead_of:
            self._held.pop((pod_uid, name), None)
        before = self._held.get((pod_uid, container), {})
        taken = {
            (resource, identity)
            for key, held in self._held.items()
            if key != (pod_uid, container)
            for resource, ids in held.items()
            for identity in ids
        }
        claimed = {*allocated, *(name for held in self._claimed.values() for names in held.values() for name in names)}
        got: dict[str, tuple[str, ...]] = {}
        for resource, count in counts.items():
            ids_here = [unit.id for unit in self._inventory.get(resource, ())]
            free = [identity for identity in ids_here if (resource, identity) not in taken]
            mine = set(before.get(resource, ()))
            if claimed:
                free = [each for each in free if each in mine or device_name(resource, each) not in claimed]
            free.sort(key=lambda identity: identity not in mine)  # units that it had already come first
            if len(free) < count:
                raise ConfigMissing(f"{count} {resource} are asked for and {len(free)} of {len(ids_here)} are free")
            got[resource] = tuple(free[:count])
        if got:
            self._held[(pod_uid, container)] = got
        return got

    def take_claimed(self, pod_uid: str, container: str, devices: Sequence[ClaimedDevice]) -> tuple[str, ...]:
        """Give a container the devices of its claims, and return them as ``paths`` does.

        Raises ConfigMissing for one that is gone, or still in use: a pod that was deleted by force loses its claim
        before its containers have ended.
        """
        if not devices:
            return ()
        units = {device_name(resource, unit.id): unit for resource, here in self._inventory.items() for unit in here}
        users = {name: uid for held in self._claimed.values() for uid, names in held.items() for name in names}
        for held in self._held.values():
            users |= {device_name(resource, identity): "" for resource, ids in held.items() for identity in ids}
        got: dict[str, tuple[str, ...]] = {}
        for device in devices:
            if device.name not in units:
                raise ConfigMissing(f"the claimed device {device.name} is not on this node any more")
            if not device.has_admin_access:
                if users.get(device.name, device.claim_uid) != device.claim_uid:
                    raise ConfigMissing(f"the claimed device {device.name} is still in use by another container")
                got[device.claim_uid] = (*got.get(device.claim_uid, ()), device.name)
        if got:
            self._claimed[(pod_uid, container)] = got
        return tuple(path for device in devices for path in units[device.name].devices)

    def paths(self, held: HeldDevices) -> tuple[str, ...]:
        """Return the device files and names of CDI devices that the runtime gets."""
        units = {(resource, unit.id): unit for resource, units_here in self._inventory.items() for unit in units_here}
        mine = [units[(resource, identity)] for resource, ids in held.items() for identity in ids]
        return tuple(dict.fromkeys(path for unit in mine for path in unit.devices))

    def release(self, pod_uid: str) -> None:
        for held in self._by_label().values():
            for key in [key for key in held if key[0] == pod_uid]:
                del held[key]

    def _by_label(self) -> dict[str, dict[tuple[str, str], HeldDevices]]:
        return {LABEL_DEVICES: self._held, LABEL_CLAIMED_DEVICES: self._claimed}


def _label(held: HeldDevices) -> str:
    return _SEPARATOR.join(f"{resource}={identity}" for resource, ids in held.items() for identity in ids)


def _read(label: str) -> HeldDevices:
    held: dict[str, tuple[str, ...]] = {}
    for line in label.split(_SEPARATOR):
        resource, _, identity = line.partition("=")
        held[resource] = (*held.get(resource, ()), identity)
    return held


class DeviceUnit(msgspec.Struct, frozen=True):
    """Describes what one container gets of a resource. ``id`` is unique in its resource and the same after a restart.
    ``devices`` are paths, or names such as ``vendor.com/class=name``."""

    id: str
    devices: tuple[str, ...]


class DevicePattern(msgspec.Struct, frozen=True):
    """Selects device files to offer. ``pattern`` is written as for a shell, ``shares`` is how many containers may have
    each file at one time."""

    pattern: str
    shares: int = 1


Inventory = Mapping[str, tuple[DeviceUnit, ...]]


def device_patterns(settings: Mapping[str, Sequence[str]]) -> dict[str, tuple[DevicePattern, ...]]:
    """Read ``{"example.com/fuse": ["/dev/fuse=20"]}`` of the settings. Raises ConfigError naming the entry."""
    patterns_by_resource = {}
    for resource, patterns in settings.items():
        domain, slash, name = resource.partition("/")
        if not (domain and slash and name) or "kubernetes.io" in domain:
            raise ConfigError(f"worker.devices has {resource!r}: name it like example.com/thing")
        patterns_by_resource[resource] = tuple(_wanted(resource, text) for text in patterns)
    return patterns_by_resource


def _wanted(resource: str, text: str) -> DevicePattern:
    pattern, equals, shares = text.partition("=")
    if not pattern.startswith("/dev/") or ".." in pattern.split("/"):
        raise ConfigError(f"worker.devices[{resource!r}] has {text!r}: give files below /dev, such as /dev/ttyUSB*")
    if equals and not (shares.isdigit() and 1 <= int(shares) <= SHARES_MAX):
        raise ConfigError(f"worker.devices[{resource!r}] has {text!r}: after = comes a number from 1 to {SHARES_MAX}")
    return DevicePattern(pattern, int(shares) if equals else 1)


def inventory(
    patterns_by_resource: Mapping[str, Sequence[DevicePattern]], devices: HostDevices
) -> tuple[Inventory, tuple[str, ...]]:
    """Return the units of each resource, and complaints about CDI files. A resource of the settings is listed even if
    nothing is found."""
    units: dict[str, dict[str, DeviceUnit]] = {resource: {} for resource in patterns_by_resource}
    complaints: list[str] = []
    for resource, patterns in patterns_by_resource.items():
        for one in patterns:
            for file in devices.files.get(one.pattern, ()):
                ids = [file] if one.shares == 1 else [f"{file}#{share}" for share in range(one.shares)]
                units[resource] |= {identity: DeviceUnit(identity, (file,)) for identity in ids}
    for name, content in devices.cdi.items():
        try:
            for kind, device in _cdi_devices(content):
                units.setdefault(kind, {})[device] = DeviceUnit(device, (f"{kind}={device}",))
        except (yaml.YAMLError, UnicodeDecodeError, ValueError) as error:
            complaints.append(f"{name}: {error}")
    for gpu in devices.gpus:
        resource = _GPU_RESOURCES.get(gpu.vendor, "")
        if resource and not any(_is_cdi(unit) for unit in units.get(resource, {}).values()):
            units.setdefault(resource, {})[gpu.files[-1]] = DeviceUnit(gpu.files[-1], gpu.files)
    sorted_units = {resource: tuple(held[key] for key in sorted(held)) for resource, held in units.items()}
    return sorted_units, tuple(complaints)


def _is_cdi(unit: DeviceUnit) -> bool:
    return any("=" in device for device in unit.devices)


def _cdi_devices(content: bytes) -> Iterable[tuple[str, str]]:
    """Return kind and name of each device of one CDI file, JSON or YAML. Raises ValueError, YAMLError."""
    value: Any = yaml.load(content, Loader=yaml.CSafeLoader)  # JSON is YAML
    if not isinstance(value, dict) or not isinstance(value.get("kind"), str) or "/" not in value["kind"]:
        raise ValueError("not a CDI file: it has no kind such as vendor.com/class")
    devices = value.get("devices")
    for device in devices if isinstance(devices, list) else ():
        name = device.get("name") if isinstance(device, dict) else None
        if isinstance(name, str | int) and str(name) != _CDI_EVERYTHING:
            yield value["kind"], str(name)
