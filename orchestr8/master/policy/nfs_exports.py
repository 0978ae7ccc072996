"""Keep a pod's inline ``nfs`` volumes off the exports of storage classes, which hold every namespace's data. Pure.

A name can resolve differently when the node mounts it, and only the server knows its own directories. Two shares
therefore count as overlapping unless their spelling shows that they do not.
"""

from __future__ import annotations

import ipaddress

from orchestr8.api.pods.pod import PodSpec
from orchestr8.api.storage.nas import ROOT_DIRECTORY, NfsExport, volume_export
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.store.view import View

_SOURCES = frozenset({"StorageClass", "PersistentVolume"})
_Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def describe_violations(spec: PodSpec, view: View) -> str:
    """Describe the first volume that may overlap an export, in the style of a pod security violation, or return ""."""
    for volume in spec.volumes:
        if (share := volume.nfs) is None:
            continue
        for export, name in view.derived(_SOURCES, _class_exports).items():
            if _may_be_same_server(share.server, export.server) and _may_overlap(share.path, export.path):
                return (
                    f'violates the pod security level of the namespace: nfs volume "{volume.name}" may overlap '
                    f'{export.address}, where storage class "{name}" keeps the data of all namespaces. Use a claim of '
                    "that class, or ask an administrator to create a PersistentVolume for the share"
                )
    return ""


def _class_exports(view: View) -> dict[NfsExport, str]:
    """Return each export with its class's name. Volumes count too, because they outlive their class."""
    exports = {
        NfsExport(export.server, export.path): volume.spec.storage_class_name or ""
        for volume in view.list(PersistentVolume)
        if (export := volume_export(volume)) is not None
    }
    for storage_class in view.list(StorageClass):
        parameters = storage_class.parameters  # the CSI driver for NFS calls the path a share
        if (server := parameters.get("server")) and (path := parameters.get("path") or parameters.get("share")):
            exports[NfsExport(server, path)] = storage_class.metadata.name
    return exports


def _may_be_same_server(first: str, second: str) -> bool:
    """Return False only for two different addresses of one family."""
    one, other = _remote_address(first), _remote_address(second)
    return one is None or other is None or one.version != other.version or one.packed == other.packed


def _remote_address(server: str) -> _Address | None:
    """Return the server's address, or None for a name and for an address that means the node itself."""
    try:
        address = ipaddress.ip_address(server)
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    return None if address.is_loopback or address.is_unspecified else address


def _may_overlap(share_path: str, export_path: str) -> bool:
    """Compare two paths of one server. NFS 4 may omit leading directories that NFS 3 includes, in either path."""
    share, export = _components(share_path), _components(export_path)
    if ".." in (*share, *export) or share[:1] == [ROOT_DIRECTORY]:
        return True
    shortened_exports = (export[start:] for start in range(len(export) or 1))
    is_inside = any(share[start : start + len(export)] == export for start in range(len(share)))
    return is_inside or any(each[: len(share)] == share[: len(each)] for each in shortened_exports)


def _components(path: str) -> list[str]:
    """Split a path. Some servers ignore case."""
    return [each for each in path.casefold().split("/") if each not in ("", ".")]
