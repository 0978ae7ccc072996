"""The additions to a container that its devices need."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from orchestr8.worker.runtime.base import Mount


class DeviceEdits(msgspec.Struct, frozen=True, kw_only=True):
    """``devices`` has the format of ``ContainerSpec.devices``. ``groups`` are supplementary group IDs."""

    environment: Mapping[str, str] = {}
    mounts: tuple[Mount, ...] = ()
    devices: tuple[str, ...] = ()
    groups: tuple[int, ...] = ()
    labels: Mapping[str, str] = {}

    def merged(self, other: DeviceEdits) -> DeviceEdits:
        """Combine two sets of edits. Plugins repeat shared files for each device, but Podman rejects duplicates."""
        return DeviceEdits(
            environment={**self.environment, **other.environment},
            mounts=tuple({each.target: each for each in (*self.mounts, *other.mounts)}.values()),
            devices=tuple(dict.fromkeys((*self.devices, *other.devices))),
            groups=(*self.groups, *other.groups),
            labels={**self.labels, **other.labels},
        )
