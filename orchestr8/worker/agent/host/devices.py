"""Discovers the host's device files, CDI files and GPUs. Blocking."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import msgspec

CDI_DIRECTORIES = (Path("/etc/cdi"), Path("/var/run/cdi"))
_CDI_BYTES_MAX = 1024 * 1024
_CDI_FILES_MAX = 100
_DRM = Path("/sys/class/drm")
_AMD, _AMD_COMPUTE = "0x1002", "/dev/kfd"


class Gpu(msgspec.Struct, frozen=True):
    """A GPU. ``vendor`` is a PCI vendor ID such as 0x1002, and ``files`` are its device files."""

    vendor: str
    files: tuple[str, ...]


class HostDevices(msgspec.Struct, frozen=True, kw_only=True):
    """The host's devices. ``files`` maps patterns to device files, and ``cdi`` maps file names to their contents."""

    files: Mapping[str, tuple[str, ...]] = {}
    cdi: Mapping[str, bytes] = {}
    gpus: tuple[Gpu, ...] = ()


def find_devices(patterns: Iterable[str]) -> HostDevices:
    """Return the device files that match the patterns, and the host's CDI files and GPUs."""
    return HostDevices(
        files={pattern: tuple(filter(_is_device, _matching(pattern))) for pattern in patterns},
        cdi=dict(_cdi_files()),
        gpus=tuple(_gpus()),
    )


def _matching(pattern: str) -> list[str]:
    return [str(path) for path in sorted(Path("/dev").glob(pattern.removeprefix("/dev/")))]


def _is_device(path: str) -> bool:
    try:
        mode = Path(path).stat().st_mode
    except OSError:
        return False
    return stat.S_ISCHR(mode) or stat.S_ISBLK(mode)


def _cdi_files() -> Iterator[tuple[str, bytes]]:
    paths = [path for directory in CDI_DIRECTORIES if directory.is_dir() for path in sorted(directory.iterdir())]
    for path in [path for path in paths if path.suffix in (".json", ".yaml", ".yml")][:_CDI_FILES_MAX]:
        try:
            with path.open("rb") as file:
                yield str(path), file.read(_CDI_BYTES_MAX)
        except OSError:
            continue  # unreadable, or removed since it was listed


def _gpus() -> Iterator[Gpu]:
    """Yield the GPUs that have a render node. An AMD GPU also needs /dev/kfd."""
    for node in sorted(_DRM.glob("renderD*")):
        try:
            vendor = (node / "device" / "vendor").read_text().strip()
        except OSError:
            continue
        file = f"/dev/dri/{node.name}"
        if _is_device(file):
            compute = (_AMD_COMPUTE,) if vendor == _AMD and _is_device(_AMD_COMPUTE) else ()
            yield Gpu(vendor, (*compute, file))
