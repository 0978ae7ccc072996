"""Tracks the node's devices and their allocation to containers.

Pods request devices as extended resources, which come from three sources: device file patterns in the settings, CDI
files (each kind is a resource and each device a unit), and GPUs that the kernel exposes. A *unit* is what a container
gets for a request of 1: either device files or the name of a CDI device, which the runtime expands to files, mounts and
environment variables. The scheduler allocates the same units to ResourceClaims, and all containers that refer to a
claim share them.

Each container's devices are recorded in a label, so allocations survive an agent restart. They are released when the
pod terminates. Sources: Kubernetes, "Extended Resources"; Container Device Interface specification 0.5 to 1.0.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import msgspec

from orchestr8.api.devices.node_devices import device_name
from orchestr8.errors import ConfigError
from orchestr8.util.digits import is_whole_number
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.cdi import is_cdi_name, read_cdi_file
from orchestr8.worker.agent.host.devices import HostDevices

LABEL_DEVICES = "io.orchestr8.container.devices"
LABEL_CLAIMED_DEVICES = "io.orchestr8.container.claimed-devices"
_SEPARATOR = "\n"

HeldDevices = Mapping[str, tuple[str, ...]]  # resource -> unit IDs
SHARES_MAX = 1000
_CDI_ALL_DEVICES = "all"  # a CDI device with this name is an alias for all the others
_GPU_RESOURCES = {"0x1002": "amd.com/gpu", "0x8086": "gpu.intel.com/i915"}  # NVIDIA GPUs need CDI for their libraries


class ClaimedDevice(msgspec.Struct, frozen=True):
    """A claimed device, named as in the node's ResourceSlices. With ``has_admin_access`` it is not exclusive."""

    name: str
    claim_uid: str
    has_admin_access: bool = False


class DeviceManager:
    """Allocates devices to containers. ``patterns`` selects the device files configured in the settings."""

    def __init__(self, patterns: Mapping[str, Sequence[DevicePattern]], gpu_shares: int = 1) -> None:
        self._patterns = patterns
        self._inventory: Inventory = dict.fromkeys(patterns, ())
        self._held: dict[tuple[str, str], HeldDevices] = {}  # (pod uid, container name) -> allocated units
        self._claimed: dict[tuple[str, str], HeldDevices] = {}  # same key; claim uid -> device names
        self._gpu_shares = gpu_shares
        self.problems: tuple[str, ...] = ()

    async def refresh(self, host: Host, podman_version: str = "", replaced: Collection[str] = ()) -> None:
        """Rediscover the host's devices, except the ``replaced`` resources, which device plugins offer."""
        patterns = [one.pattern for patterns in self._patterns.values() for one in patterns]
        found, errors = inventory(self._patterns, await host.devices(tuple(patterns)), podman_version, self._gpu_shares)
        self._inventory = {resource: units for resource, units in found.items() if resource not in replaced}
        self.problems = tuple(f"no devices are offered from the CDI file {each}" for each in errors)

    def capacity(self) -> dict[str, int]:
        """Return the number of units of each resource."""
        return {resource: len(units) for resource, units in self._inventory.items()}

    def unit_ids(self) -> dict[str, tuple[str, ...]]:
        return {resource: tuple(unit.id for unit in units) for resource, units in self._inventory.items()}

    def labels(self, pod_uid: str, container: str) -> dict[str, str]:
        """Return the labels that record a container's devices."""
        key = (pod_uid, container)
        return {name: _encode_label(held[key]) for name, held in self._by_label().items() if key in held}

    def adopt(self, pod_uid: str, container: str, labels: Mapping[str, str]) -> None:
        """Restore the device allocation of an already running container from its labels."""
        for name, held in self._by_label().items():
            if labels.get(name):
                held[(pod_uid, container)] = _decode_label(labels[name])

    def take(
        self,
        pod_uid: str,
        container: str,
        counts: Mapping[str, int],
        *,
        instead_of: Sequence[str],
        allocated: Collection[str] = (),
    ) -> HeldDevices:
        """Allocate units to a container. Repeated calls return the same units as long as they exist.

        ``instead_of`` names finished containers of the pod whose devices may be reused. ``allocated`` names devices
        that are reserved for claims. Raises ConfigMissing if too few units are free.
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
        granted: dict[str, tuple[str, ...]] = {}
        for resource, count in counts.items():
            ids_here = [unit.id for unit in self._inventory.get(resource, ())]
            free = [identity for identity in ids_here if (resource, identity) not in taken]
            mine = set(before.get(resource, ()))
            if claimed:
                free = [each for each in free if each in mine or device_name(resource, each) not in claimed]
            # Prefer the units that it already has, and spread shares across devices.
            free.sort(key=lambda identity: (identity not in mine, identity.partition("#")[2]))
            if len(free) < count:
                raise ConfigMissing(f"requested {count} {resource}, but only {len(free)} of {len(ids_here)} are free")
            granted[resource] = tuple(free[:count])
        if granted:
            self._held[(pod_uid, container)] = granted
        return granted

    def take_claimed(self, pod_uid: str, container: str, devices: Sequence[ClaimedDevice]) -> tuple[str, ...]:
        """Allocate the devices of a container's claims and return them in the format of ``paths``.

        Raises ConfigMissing if a device is missing or still in use. The latter can happen because a force-deleted pod
        loses its claim before its containers exit.
        """
        if not devices:
            return ()
        units = {device_name(resource, unit.id): unit for resource, here in self._inventory.items() for unit in here}
        users = {name: uid for held in self._claimed.values() for uid, names in held.items() for name in names}
        for held in self._held.values():
            users |= {device_name(resource, identity): "" for resource, ids in held.items() for identity in ids}
        granted: dict[str, tuple[str, ...]] = {}
        for device in devices:
            if device.name not in units:
                raise ConfigMissing(f"the claimed device {device.name} is no longer on this node")
            if not device.has_admin_access:
                if users.get(device.name, device.claim_uid) != device.claim_uid:
                    raise ConfigMissing(f"the claimed device {device.name} is still in use by another container")
                granted[device.claim_uid] = (*granted.get(device.claim_uid, ()), device.name)
        if granted:
            self._claimed[(pod_uid, container)] = granted
        return tuple(path for device in devices for path in units[device.name].devices)

    def paths(self, held: HeldDevices) -> tuple[str, ...]:
        """Return the device files and CDI device names to pass to the runtime."""
        units = {(resource, unit.id): unit for resource, units_here in self._inventory.items() for unit in units_here}
        mine = [units[(resource, identity)] for resource, ids in held.items() for identity in ids]
        return tuple(dict.fromkeys(path for unit in mine for path in unit.devices))

    def release(self, pod_uid: str) -> None:
        for held in self._by_label().values():
            for key in [key for key in held if key[0] == pod_uid]:
                del held[key]

    def _by_label(self) -> dict[str, dict[tuple[str, str], HeldDevices]]:
        return {LABEL_DEVICES: self._held, LABEL_CLAIMED_DEVICES: self._claimed}


def _encode_label(held: HeldDevices) -> str:
    return _SEPARATOR.join(f"{resource}={identity}" for resource, ids in held.items() for identity in ids)


def _decode_label(label: str) -> HeldDevices:
    held: dict[str, tuple[str, ...]] = {}
    for line in label.split(_SEPARATOR):
        resource, _, identity = line.partition("=")
        held[resource] = (*held.get(resource, ()), identity)
    return held


class DeviceUnit(msgspec.Struct, frozen=True):
    """One allocatable unit of a resource.

    ``id`` is unique within the resource and stable across restarts. ``devices`` holds paths or CDI names such as
    ``vendor.com/class=name``.
    """

    id: str
    devices: tuple[str, ...]


class DevicePattern(msgspec.Struct, frozen=True):
    """A glob for device files. ``shares`` is how many containers may use each file at the same time."""

    pattern: str
    shares: int = 1


Inventory = Mapping[str, tuple[DeviceUnit, ...]]


def device_patterns(settings: Mapping[str, Sequence[str]]) -> dict[str, tuple[DevicePattern, ...]]:
    """Parse a setting such as ``{"example.com/fuse": ["/dev/fuse=20"]}``. Raises ConfigError for a bad entry."""
    patterns_by_resource = {}
    for resource, patterns in settings.items():
        domain, slash, name = resource.partition("/")
        if not (domain and slash and name) or "kubernetes.io" in domain:
            raise ConfigError(f"worker.devices: invalid resource name {resource!r}: use a name like example.com/thing")
        patterns_by_resource[resource] = tuple(_parse_pattern(resource, text) for text in patterns)
    return patterns_by_resource


def _parse_pattern(resource: str, text: str) -> DevicePattern:
    pattern, equals, shares = text.partition("=")
    if not pattern.startswith("/dev/") or ".." in pattern.split("/"):
        raise ConfigError(
            f"worker.devices[{resource!r}]: invalid pattern {text!r}: use a path under /dev, such as /dev/ttyUSB*"
        )
    if equals and not (is_whole_number(shares) and 1 <= int(shares) <= SHARES_MAX):
        raise ConfigError(
            f"worker.devices[{resource!r}]: invalid pattern {text!r}: = must be followed by a number from 1 to "
            f"{SHARES_MAX}"
        )
    return DevicePattern(pattern, int(shares) if equals else 1)


def inventory(
    patterns_by_resource: Mapping[str, Sequence[DevicePattern]],
    devices: HostDevices,
    podman_version: str = "",
    gpu_shares: int = 1,
) -> tuple[Inventory, tuple[str, ...]]:
    """Return the units of each resource and the errors in CDI files. Configured resources appear even if empty."""
    units: dict[str, dict[str, DeviceUnit]] = {resource: {} for resource in patterns_by_resource}
    errors: list[str] = []
    for resource, patterns in patterns_by_resource.items():
        for one in patterns:
            for file in devices.files.get(one.pattern, ()):
                ids = [file] if one.shares == 1 else [f"{file}#{share}" for share in range(one.shares)]
                units[resource] |= {identity: DeviceUnit(identity, (file,)) for identity in ids}
    for name, content in devices.cdi.items():
        try:
            cdi = read_cdi_file(content, podman_version)
            for device in {str(each.name) for each in cdi.devices} - {_CDI_ALL_DEVICES}:
                shares = gpu_shares if cdi.kind.endswith("/gpu") else 1
                units.setdefault(cdi.kind, {}).update(_shares(device, (f"{cdi.kind}={device}",), shares))
        except ValueError as error:
            errors.append(f"{name}: {error}")
    for gpu in devices.gpus:
        resource = _GPU_RESOURCES.get(gpu.vendor, "")
        if resource and not any(_is_cdi(unit) for unit in units.get(resource, {}).values()):
            units.setdefault(resource, {}).update(_shares(gpu.files[-1], gpu.files, gpu_shares))
    sorted_units = {resource: tuple(held[key] for key in sorted(held)) for resource, held in units.items()}
    return sorted_units, tuple(errors)


def _shares(name: str, devices: tuple[str, ...], count: int) -> dict[str, DeviceUnit]:
    """Return the units of a shared card. The first has the card's name, so enabling shares keeps allocations valid."""
    ids = (name, *(f"{name}#{share}" for share in range(1, count)))
    return {identity: DeviceUnit(identity, devices) for identity in ids}


def _is_cdi(unit: DeviceUnit) -> bool:
    return any(map(is_cdi_name, unit.devices))
