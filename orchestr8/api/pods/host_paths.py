"""Check hostPath volumes against ``hostPathPrefixes`` in ClusterSettings. Pure.

Paths are normalised and compared by component: ``/srv`` covers ``/srv//a/.`` but not ``/srvx``. The node resolves
symlinks (worker/agent/host/volumes/host_paths.py). PersistentVolumes that administrators create are exempt.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence

from orchestr8.api.pods.pod import PodSpec


def normalized(path: str) -> str:
    """Return the absolute path without ``.``, ``..`` or repeated slashes."""
    return posixpath.normpath(f"/{path.lstrip('/')}")


def covering_prefix(path: str, prefixes: Sequence[str]) -> str:
    """Return the shortest prefix that contains ``path``, or ""."""
    clean_path = normalized(path)
    covering_prefixes = (
        prefix
        for prefix in map(normalized, prefixes)
        if prefix in ("/", clean_path) or clean_path.startswith(f"{prefix}/")
    )
    return min(covering_prefixes, key=len, default="")


def describe_violations(spec: PodSpec, prefixes: Sequence[str]) -> str:
    """Describe the volumes that are outside all prefixes, in the style of a pod security violation, or return ""."""
    outside = [
        f'volume "{volume.name}" is {volume.host_path.path}'
        for volume in spec.volumes
        if volume.host_path is not None and prefixes and not covering_prefix(volume.host_path.path, prefixes)
    ]
    return f"violates hostPathPrefixes of this cluster ({', '.join(prefixes)}): {', '.join(outside)}" if outside else ""


def overlap(first: str, second: str) -> bool:
    """Return whether either path contains the other."""
    return bool(covering_prefix(first, (second,)) or covering_prefix(second, (first,)))
