"""Keep a pushed Compose file from reaching a node. Pure.

Its release has the permissions of the user who follows the branch, but anyone who can push writes the file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from orchestr8.applications.clone import host_access
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.convert import convert
from orchestr8.compose.frontend import uses_proxy_port
from orchestr8.compose.project import Project
from orchestr8.manifests.manifest_text import ManifestError

# Labels become annotations, which can turn off AppArmor or pass for the cluster's own records.
_RESERVED_LABEL = re.compile(r"([^/]*\.)?(orchestr8\.io|security\.\w+\.kubernetes\.io)/")


def check_pushed(project: Project, sources: BindSources, root: Path, *, has_host: bool) -> None:
    """Raise ManifestError unless the project stays within its pods and the repository at ``root``."""
    for key, what in _refused_keys(project, sources, root, has_host):
        problem = f"a pushed file cannot use {what}: remove it, or deploy a checkout with `orchestr8 deploy DIR`"
        raise ManifestError(project.where, f"{key}: {problem}")


def _refused_keys(project: Project, sources: BindSources, root: Path, has_host: bool) -> Iterator[tuple[str, str]]:
    for name, service in project.services.items():
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind" and not Path(mount.get("source") or root).is_relative_to(root):
                yield f"services.{name}.volumes", f"a path outside the repository for {mount['target']}"
        labels = (*service["labels"], *service.get("annotations", ()), *service.get("deploy", {}).get("labels", ()))
        yield from ((f"services.{name}", f"the label {each}") for each in filter(_RESERVED_LABEL.match, labels))
        if service.get("devices"):
            yield f"services.{name}.devices", "a node's devices"
        # They would divert the requests for all Ingresses. With a host name, the release does not publish them.
        if not has_host and any(map(uses_proxy_port, service.get("ports", ()))):
            yield f"services.{name}.ports", "port 80 or 443 without --host"
    for name, volume in project.volumes.items():
        if volume.get("driver_opts") and volume["driver_opts"].get("type") != "tmpfs":
            yield f"volumes.{name}.driver_opts", "a node's directory or an NFS share"
    # Checking the pods also covers the keys that the converter learns later.
    for name, objects in convert(project, sources).services.items():
        yield from ((f"services.{name}", each) for each in host_access(objects[-1]["spec"]["template"]))
