"""Attaches image files to loop devices. Blocking.

A device detaches itself once it is neither open nor mounted, so a crash never leaks one. losetup(8) cannot set that
flag. Source: loop(4).
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import struct
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util.descriptors import closing_fd
from orchestr8.worker.agent.host.volumes.base import VolumeFailed

CONTROL = "/dev/loop-control"
_GET_STATUS, _SET_CAPACITY, _SET_DIRECT_IO, _CONFIGURE, _GET_FREE = 0x4C05, 0x4C07, 0x4C08, 0x4C0A, 0x4C82
_ADD, _REMOVE = 0x4C80, 0x4C81
_AUTOCLEAR = 4
_CONFIG = struct.Struct("=II52xI240x")  # struct loop_config: fd, block_size and info.lo_flags
_STATUS = struct.Struct("=QQ216x")  # struct loop_info64: lo_device and lo_inode
_BLOCK_BYTES = 4096  # direct I/O needs blocks at least as large as those of the host's disk
_DISCARD_BYTES = 1 << 30
_ATTACH_TRIES = 32
_TAKEN = (errno.EBUSY, errno.ENXIO, errno.ENOENT, errno.ENODEV, errno.EEXIST)  # another process was quicker
_DEVICES = Path("/sys/block")
_REMEMBERED_MAX = 4_096
_last_devices: dict[str, str] = {}  # by the image's name; only a hint, since devices detach themselves


@contextlib.contextmanager
def attached(image: Path, *, may_discard: bool = False) -> Iterator[str]:
    """Yield the path of the image's loop device, which stays attached after the block only if it is mounted.

    An existing device is reused: a container may still have it mounted, and two devices would corrupt the image.
    """
    device, descriptor = _open_existing(image) or _attach(image, may_discard)
    if len(_last_devices) >= _REMEMBERED_MAX:
        _last_devices.clear()
    _last_devices[image.name] = Path(device).name
    with closing_fd(descriptor):
        _set_discards(device, may_discard)
        fcntl.ioctl(descriptor, _SET_CAPACITY)  # the image may have grown
        yield device


@contextlib.contextmanager
def attached_read_only(image: Path) -> Iterator[str]:
    """Yield a new device, because newer kernels do not let two mounted file systems share one."""
    device, descriptor = _attach(image, may_discard=True, mode="rb")  # the setting would outlast the attachment
    with closing_fd(descriptor):
        yield device


def _set_discards(device: str, may_discard: bool) -> bool:
    """A discard, for example by fstrim.timer, punches holes in the image. The setting outlasts the attachment.

    Return False if the kernel refuses. Newer ones cannot enable discards on a device that has had them disabled.
    """
    queue = _DEVICES / Path(device).name / "queue"
    try:
        (queue / "discard_max_bytes").write_text(str(_DISCARD_BYTES if may_discard else 0))
    except OSError as error:  # /sys is read-only in a container
        return error.errno != errno.EINVAL or not int((queue / "discard_max_hw_bytes").read_text())
    return True


def _open_existing(image: Path) -> tuple[str, int] | None:
    """Find the device by the image's unique name, because device numbers change at boot and directories are renamed."""
    inode = image.stat().st_ino
    for name in _list_candidates(image):
        device, backing_file = f"/dev/{name}", _DEVICES / name / "loop/backing_file"
        try:
            if not backing_file.read_bytes().rstrip().endswith(os.fsencode(image.name)):
                continue
            with Path(device).open("rb", buffering=0) as opened:
                backing = _STATUS.unpack(fcntl.ioctl(opened, _GET_STATUS, bytes(_STATUS.size)))
                if backing[1] == inode:
                    return device, os.dup(opened.fileno())
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENXIO, errno.ENODEV):  # detached during the search
                raise
    return None


def _list_candidates(image: Path) -> Iterator[str]:
    """Yield the image's last device first, because a host may have hundreds."""
    if last := _last_devices.get(image.name):
        yield last
    yield from (each.name for each in _DEVICES.iterdir() if each.name.startswith("loop"))


def _attach(image: Path, may_discard: bool, mode: str = "r+b") -> tuple[str, int]:
    with Path(CONTROL).open("r+b", buffering=0) as control, image.open(mode, buffering=0) as file:
        for attempt in range(_ATTACH_TRIES):
            device = f"/dev/loop{(number := fcntl.ioctl(control, _GET_FREE))}"
            try:
                with Path(device).open("r+b", buffering=0) as opened:
                    fcntl.ioctl(opened, _CONFIGURE, _CONFIG.pack(file.fileno(), _BLOCK_BYTES, _AUTOCLEAR))
                    with contextlib.suppress(OSError):  # not every host file system supports direct I/O
                        fcntl.ioctl(opened, _SET_DIRECT_IO, 1)
                    if _set_discards(device, may_discard) or attempt >= _ATTACH_TRIES // 2:
                        # Newer kernels can refuse to mount a device that is open for writing.
                        return device, os.open(device, os.O_RDONLY | os.O_CLOEXEC)
                fcntl.ioctl(control, _REMOVE, number)  # only a new device has the default setting
                fcntl.ioctl(control, _ADD, number)
            except OSError as error:
                if error.errno not in _TAKEN:
                    raise
    raise VolumeFailed(f"cannot attach {image}: other processes keep taking the free loop devices")
