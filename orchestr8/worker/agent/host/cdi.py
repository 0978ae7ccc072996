"""Reads CDI files, and rewrites those that are too new for the host's Podman. Pure.

Podman ignores a whole file whose version it does not know, and then reports only "unresolvable CDI devices". Such a
file gets a copy in version 0.5 under another kind, so the two never conflict after Podman is upgraded. Source: the
Container Device Interface specification, versions 0.5 to 1.1.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

# The first Podman version that supports each CDI version, newest first.
_SUPPORTED = (((6, 0), (1, 1)), ((5, 5), (1, 0)), ((5, 2), (0, 8)), ((5, 1), (0, 7)), ((4, 7), (0, 6)), ((), (0, 5)))
_OLD_EDITS = ("env", "deviceNodes", "hooks", "mounts")
_GROUPS = "additionalGids"


class CdiDevice(msgspec.Struct, rename="camel"):
    name: str | int
    container_edits: dict[str, Any] | None = None


class CdiFile(msgspec.Struct, rename="camel"):
    cdi_version: str
    kind: str
    devices: list[CdiDevice] = []
    container_edits: dict[str, Any] | None = None


class AdaptedDevices(NamedTuple):
    """The devices to pass to Podman, the groups that it cannot add itself, and the copies to write, by ``copy_id``."""

    devices: tuple[str, ...]
    groups: tuple[int, ...]
    copies: Mapping[str, bytes]


def is_cdi_name(device: str) -> bool:
    return "=" in device and not device.startswith("/")


def copy_id(path: str) -> str:
    return hashlib.sha256(path.encode(errors="replace")).hexdigest()[:16]


def read_cdi_file(content: bytes, podman_version: str) -> CdiFile:
    """Parse a JSON or YAML file. Raises ValueError if this Podman can use neither the file nor a copy."""
    import yaml  # most workers have no CDI files

    try:
        file = msgspec.convert(yaml.load(content, Loader=yaml.CSafeLoader), CdiFile)  # JSON is a subset of YAML
        if "/" not in file.kind:
            raise ValueError("kind must have the form vendor.com/class")
        for edits in (file.container_edits, *(each.container_edits for each in file.devices)):
            _groups(edits)
            newer = [name for name, value in (edits or {}).items() if value and name not in (*_OLD_EDITS, _GROUPS)]
            if newer and _is_too_new(file, podman_version):
                raise ValueError(f"Podman {podman_version} supports neither CDI {file.cdi_version} nor {newer[0]}")
    except (yaml.YAMLError, msgspec.ValidationError) as error:
        raise ValueError(" ".join(str(error).split())) from error
    return file


def adapt_devices(devices: Sequence[str], files: Mapping[str, bytes], podman_version: str) -> AdaptedDevices:
    """Point each device whose CDI file is too new for this Podman to a copy of that file in an older version.

    If several files define a device, the last one is used. Raises ValueError if none does.
    """
    known: dict[str, tuple[str, CdiFile, CdiDevice]] = {}
    for path, content in files.items():
        with contextlib.suppress(ValueError):  # the node's status reports it
            file = read_cdi_file(content, podman_version)
            known |= {f"{file.kind}={each.name}": (path, file, each) for each in file.devices}
    names, groups, copies = list(devices), list[int](), dict[str, bytes]()
    for index, name in enumerate(devices):
        if not is_cdi_name(name):
            continue
        if name not in known:
            raise ValueError(f"no usable file in /etc/cdi or /var/run/cdi defines the device {name}")
        path, file, device = known[name]
        if _is_too_new(file, podman_version):
            kind = f"orchestr8.io/cdi-{copy_id(path)}"
            names[index], copies[copy_id(path)] = f"{kind}={device.name}", _old_copy(file, kind)
            groups += (*_groups(file.container_edits), *_groups(device.container_edits))
    return AdaptedDevices(tuple(names), tuple(sorted(set(groups) - {0})), copies)  # CDI ignores the root group


def _old_copy(file: CdiFile, kind: str) -> bytes:
    def old_edits(edits: Mapping[str, Any] | None) -> dict[str, Any]:
        return {name: value for name, value in (edits or {}).items() if value and name in _OLD_EDITS}

    # Podman rejects a device without edits, so one that only adds groups sets a variable instead.
    devices = [
        CdiDevice(str(each.name), old_edits(each.container_edits) or {"env": ["CDI_DEVICE=1"]}) for each in file.devices
    ]
    return msgspec.json.encode(CdiFile("0.5.0", kind, devices, old_edits(file.container_edits)))


def _groups(edits: Mapping[str, Any] | None) -> list[int]:
    return msgspec.convert((edits or {}).get(_GROUPS) or [], list[int])


def _is_too_new(file: CdiFile, podman_version: str) -> bool:
    podman = _major_and_minor(podman_version)
    return _major_and_minor(file.cdi_version) > next(cdi for since, cdi in _SUPPORTED if podman >= since)


def _major_and_minor(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"[0-9]{1,9}", version)[:2]))
