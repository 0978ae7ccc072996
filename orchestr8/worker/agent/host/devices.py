"""Discovers the host's device files, CDI files and GPUs. Blocking."""

from __future__ import annotations

import contextlib
import os
import stat
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.agent.host.cdi import AdaptedDevices, adapt_devices, copy_id

CDI_DIRECTORIES = (Path("/etc/cdi"), Path("/var/run/cdi"))
_CDI_BYTES_MAX = 1024 * 1024
_CDI_FILES_MAX = 1_000  # DRA plugins write a file for each claim
_COPY_PREFIX = "orchestr8-copy-"
_COPIES_LOCK = threading.Lock()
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


def prepare_cdi(devices: Sequence[str], podman_version: str) -> AdaptedDevices:
    """Write the copies that Podman needs for these devices, and delete obsolete ones. Raises OSError or ValueError."""
    with _COPIES_LOCK:
        files, directory = dict(_cdi_files()), CDI_DIRECTORIES[-1]
        adapted, current = adapt_devices(devices, files, podman_version), set(map(copy_id, files))
        for path in directory.glob(f"{_COPY_PREFIX}*"):
            if path.stem.removeprefix(_COPY_PREFIX) not in current:
                path.unlink()
        for name, content in adapted.copies.items():
            directory.mkdir(exist_ok=True)
            replace_file(directory / f"{_COPY_PREFIX}{name}.json", content, is_durable=False)
    return adapted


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
    paths = [path for path in paths if not path.name.startswith(_COPY_PREFIX)]
    for path in [path for path in paths if path.suffix in (".json", ".yaml", ".yml")][:_CDI_FILES_MAX]:
        try:
            # Opening a FIFO would block, and opening a device can have effects.
            with contextlib.ExitStack() as stack:
                stack.callback(os.close, found := os.open(path, os.O_PATH | os.O_CLOEXEC))
                if stat.S_ISREG(os.fstat(found).st_mode):
                    yield str(path), stack.enter_context(Path(f"/proc/self/fd/{found}").open("rb")).read(_CDI_BYTES_MAX)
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
