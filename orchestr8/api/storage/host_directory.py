"""Volumes whose files are a directory that a user chose on a node, such as the source of a bind mount. Pure."""

from __future__ import annotations

from pathlib import PurePosixPath

import msgspec

from orchestr8.api.pods.host_paths import covering_prefix, normalized
from orchestr8.api.storage.volume import HOST_PROVISIONER, PROVISIONED_BY, PersistentVolume

HOST_CLASS = "host-directory"
HOST_DIRECTORY = "orchestr8.io/host-directory"  # claim annotation: the path. It stays when the data moves to a class
HOST_PATH_MISSING = "HostPathMissing"  # the reason of a problem: a pod waits for files that only a node had
HAS_FILES = "orchestr8.io/host-directory-has-files"  # claim annotation: the directory had data when it was claimed
CONFINED_TO = "orchestr8.io/host-path-prefix"  # volume annotation: the entry of hostPathPrefixes that allowed the path

_SYSTEM_TREES = (
    *("/bin", "/boot", "/dev", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/var/lock", "/var/run"),
    *("/usr/bin", "/usr/lib", "/usr/lib64", "/usr/local/bin", "/usr/sbin", "/usr/share/zoneinfo", "/tmp/.X11-unix"),
    *("/etc/group", "/etc/hostname", "/etc/hosts", "/etc/localtime", "/etc/machine-id", "/etc/passwd", "/etc/pki"),
    *("/etc/resolv.conf", "/etc/ssh", "/etc/ssl", "/etc/systemd", "/etc/timezone", "/etc/orchestr8"),
    *("/var/lib/containers", "/var/lib/dbus", "/var/lib/docker", "/var/lib/kubelet", "/var/lib/orchestr8"),
    "/var/log/journal",
)
_SHARED_DIRECTORIES = ("/", "/etc", "/home", "/root", "/tmp", "/usr", "/usr/local", "/var", "/var/lib", "/var/log")


class HostDirectory(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """``prefix`` is the directory that no symlink in the path may leave, or "".

    With ``must_be_empty``, the volume is new to the node, so any files there belong to something else.
    """

    path: str
    prefix: str = ""
    must_be_empty: bool = False


def host_directory_of(volume: PersistentVolume) -> HostDirectory | None:
    annotations = volume.metadata.annotations
    if annotations.get(PROVISIONED_BY) != HOST_PROVISIONER or volume.spec.local is None:
        return None
    return HostDirectory(path=volume.spec.local.path, prefix=annotations.get(CONFINED_TO, ""))


def is_system_path(path: str) -> bool:
    """Return whether a path belongs to the node itself. It holds no application's data, and is never restored."""
    is_socket = PurePosixPath(path).suffix in (".sock", ".socket")
    return is_socket or normalized(path) in _SHARED_DIRECTORIES or bool(covering_prefix(path, _SYSTEM_TREES))
