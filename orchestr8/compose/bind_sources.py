"""What is known about the sources of a project's bind mounts: on the deploying machine, and in the cluster."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from orchestr8.api.storage.host_directory import HOST_CLASS, HOST_DIRECTORY, is_system_path
from orchestr8.api.storage.volume import SELECTED_NODE
from orchestr8.compose.objects import BIND_NODE, BIND_SOURCE, Object
from orchestr8.compose.project import LocalFile, Project

# A path that is missing also counts as "empty". "special" is a socket, pipe or device.
PathKind = Literal["empty", "directory", "file", "special"]
_PLACEHOLDERS = frozenset({".gitkeep", ".gitignore", ".keep"})  # they only make git create the directory


class BindClaim(NamedTuple):
    """The claim of the bind mount source ``key``. ``path`` is the directory that it has, or had, on ``node``."""

    name: str
    key: str
    path: str = ""
    is_in_place: bool = False
    node: str = ""
    annotations: Mapping[str, str] = {}


class MountedPath(NamedTuple):
    """A hostPath volume that a workload mounts."""

    path: str
    target: str
    is_writable: bool
    type: str


@dataclass(frozen=True, slots=True)
class BindNodes:
    """``names`` has each node's name by its host name, and ``running`` the nodes whose pods mount each host path."""

    support_directories: bool = False
    names: dict[str, str] = field(default_factory=dict)
    running: dict[str, list[str]] = field(default_factory=dict)
    versions: dict[str, str] = field(default_factory=dict)  # of the nodes that are ready


@dataclass(frozen=True, slots=True)
class RecordedBinds:
    """What a project's objects say about its bind mounts. ``node`` is the value of BIND_NODE."""

    claims: Sequence[BindClaim] = ()
    mounted: Sequence[MountedPath] = ()
    node: str = ""

    @classmethod
    def of(cls, objects: Iterable[Object]) -> RecordedBinds:
        claims, mounted, node = list[BindClaim](), list[MountedPath](), ""
        for each in objects:
            annotations, spec = each["metadata"].get("annotations") or {}, each.get("spec", {})
            if "template" in spec:
                mounted += _mounted_paths(spec["template"]["spec"])
                node = node or annotations.get(BIND_NODE, "")
            elif each["kind"] == "PersistentVolumeClaim" and (key := annotations.get(BIND_SOURCE)):
                path, is_in_place = annotations.get(HOST_DIRECTORY, ""), spec.get("storageClassName") == HOST_CLASS
                name, its_node = each["metadata"]["name"], annotations.get(SELECTED_NODE, "")
                claims.append(BindClaim(name, key, path, is_in_place, its_node, annotations))
        return cls(claims, mounted, node)


@dataclass(frozen=True, slots=True)
class BindSources:
    """Where the sources of bind mounts are: on ``node``, or on the local machine if ``node`` is "".

    - ``read`` loads local files to be copied, including secrets and configs. It raises ValueError if it cannot.
    - ``kinds`` has what the local machine has at each source, and ``is_here`` says that this machine is ``node``.
    - With ``is_deploy``, an empty relative path gets a claim with a volume of its own.
    """

    node: str
    read: Callable[[str], Mapping[str, LocalFile]]
    kinds: Mapping[str, PathKind] = field(default_factory=dict)
    is_here: bool = False
    is_deploy: bool = False
    recorded: RecordedBinds = RecordedBinds()
    nodes: BindNodes = BindNodes()

    @property
    def node_option(self) -> str:
        """Return how the user chooses the node of a bind mount. `deploy` has no option for that."""
        return "deploy.placement.constraints" if self.is_deploy else "--bind-node"


def bind_mounts(project: Project) -> Iterator[tuple[str, Object]]:
    """Yield each bind mount with its service. A volume with the option ``bind`` counts as one."""
    for name, service in project.services.items():
        for mount in (each for each in service.get("volumes", ()) if each.get("source")):
            if mount["type"] == "bind":
                yield name, mount
            elif mount["type"] == "volume" and (device := bound_device(project.volumes[mount["source"]])):
                yield name, mount | {"source": device}


def bound_device(volume: Object) -> str:
    options = volume.get("driver_opts") or {}
    is_bound = "bind" in (each.partition("=")[0] for each in options.get("o", "").split(","))
    return options.get("device", "") if is_bound else ""


def kind_of_directory(names: Iterable[str]) -> PathKind:
    return "empty" if all(name in _PLACEHOLDERS for name in names) else "directory"


def local_kinds(project: Project) -> dict[str, PathKind]:
    """Look at each source on this machine. Blocking."""
    return {mount["source"]: _local_kind(Path(mount["source"])) for _, mount in bind_mounts(project)}


def _local_kind(path: Path) -> PathKind:
    try:
        with os.scandir(path) as entries:
            return kind_of_directory(each.name for each in entries)
    except FileNotFoundError:
        return "directory" if path.is_symlink() else "empty"  # its target may be on a disk that is not mounted
    except NotADirectoryError:
        return "file" if path.is_file() else "special"
    except OSError:  # a database's directory is closed to other users
        return "directory"


def _mounted_paths(pod: Object) -> Iterator[MountedPath]:
    sources = {each["name"]: each["hostPath"] for each in pod.get("volumes") or () if "hostPath" in each}
    for mount in (mount for each in pod["containers"] for mount in each.get("volumeMounts") or ()):
        if (source := sources.get(mount["name"])) and not is_system_path(source["path"]):
            yield MountedPath(source["path"], mount["mountPath"], not mount.get("readOnly"), source.get("type") or "")
