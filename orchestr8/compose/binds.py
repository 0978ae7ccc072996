"""Decide what the source of each bind mount becomes: a claim, a path on a node, or a copy. Pure.

A writable directory gets a claim, whose volume is either new or that very directory. The claim records the source
relative to the project, so that a run from any machine finds it again. A path inside another is a part of its claim.
"""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath

from orchestr8.api.cluster.upgrade_gate import Feature, require_upgraded
from orchestr8.api.storage.backup_policy import ENABLED, is_opted_out
from orchestr8.api.storage.host_directory import HAS_FILES, HOST_DIRECTORY, is_system_path
from orchestr8.api.storage.volume import SELECTED_NODE
from orchestr8.applications.names import digest, object_name
from orchestr8.compose import workloads
from orchestr8.compose.bind_sources import BindClaim, BindSources, MountedPath, bind_mounts
from orchestr8.compose.files import HOME_PATH, IS_RELATIVE
from orchestr8.compose.objects import BIND_SOURCE, Notes, Object, filled
from orchestr8.compose.project import Project

BACKUP_KEY = "x-backup"
_PATH_TYPES = {"directory": "Directory", "file": "File"}


@dataclass(frozen=True, slots=True)
class BindTarget:
    """What a source becomes: ``sub_path`` of a claim, or else ``path`` on a node, or else a copy."""

    claim: BindClaim | None = None
    sub_path: str = ""
    path: str = ""
    path_type: str = ""  # of the hostPath; without one, a path that was lost would be created as an empty directory
    inner: tuple[tuple[str, BindTarget], ...] = ()  # the claims below it, by their relative paths

    def without_host_claim(self) -> BindTarget:
        """Return the plain hostPath, which earlier releases mounted."""
        if self.claim is None or not self.claim.path:
            return replace(self, path_type="", inner=())
        return BindTarget(path=posixpath.normpath(f"{self.claim.path}/{self.sub_path}"))


@dataclass(slots=True)
class _Source:
    """``key`` starts with ".", ".." or "~" if the source belongs to the project, and is absolute otherwise."""

    path: str
    key: str
    users: list[tuple[str, Object]] = field(default_factory=list)

    @property
    def is_own(self) -> bool:
        return not self.key.startswith("/")

    @property
    def is_writable(self) -> bool:
        return any(not mount.get("read_only") for _, mount in self.users)

    @property
    def is_excluded(self) -> bool:
        return any(mount.get(BACKUP_KEY) is False for _, mount in self.users)


def plan_binds(project: Project, sources: BindSources, notes: Notes) -> dict[str, BindTarget]:
    """Return the target of each source."""
    return _Planner(project, sources, notes).run()


def chooses_nodes(service: Object) -> bool:
    return service.get("deploy", {}).get("mode") == "global" or bool(_constraints(service))


class _Planner:
    def __init__(self, project: Project, sources: BindSources, notes: Notes) -> None:
        self._project, self._sources, self._notes = project, sources, notes
        found: dict[str, _Source] = {}
        for name, mount in bind_mounts(project):
            source = found.setdefault(mount["source"], _Source(mount["source"], _key(project, mount)))
            source.users.append((name, mount))
        self._all = sorted(found.values(), key=lambda each: PurePosixPath(each.path).parts)
        self._claims = sorted(sources.recorded.claims, key=lambda each: len(each.key))
        self._names = {each.name for each in self._claims}
        self._names |= {object_name(each.get("name") or name) for name, each in project.volumes.items()}
        self._mounted = [each for each in sources.recorded.mounted if each.is_writable or sources.node]
        self._base = self._directory_on_node()
        self._targets: dict[str, BindTarget] = {}

    def run(self) -> dict[str, BindTarget]:
        for source in self._all:  # a directory precedes its contents
            self._targets[source.path] = self._existing(source) or self._new(source)
            self._check_exclusion(source, self._targets[source.path])
        return {each.path: self._with_inner_claims(each) for each in self._all}

    def _existing(self, source: _Source) -> BindTarget | None:
        """A claim with a volume of its own comes first, because no directory has its data."""
        covering = [(each, rest) for each in self._claims if (rest := _below(source.key, each.key)) is not None]
        is_file = not source.is_writable and self._sources.kinds.get(source.path) == "file"
        for claim, rest in reversed(covering):
            if not claim.is_in_place and (claim.path or not is_file):  # a new volume lacks the project's files
                if not (claim.path or rest) and self._sources.kinds.get(source.path) == "directory":
                    self._warn(source, f"the files in {source.key} are not used, because it is the claim {claim.name}")
                return BindTarget(claim, rest)
        for other in self._all:
            outer = self._targets.get(other.path)
            if outer and outer.claim and (inside := self._inside(source, other)) and not self._is_system(source):
                return BindTarget(outer.claim, posixpath.join(outer.sub_path, inside))
        for claim, rest in covering:
            if claim.is_in_place:
                self._report_place(source, claim)
                return BindTarget(claim, rest)
        return None

    def _new(self, source: _Source) -> BindTarget:
        sources, path = self._sources, self._path_on_node(source)
        family = [source, *(each for each in self._all if self._inside(each, source))]
        is_data = not self._is_system(source) and not any(map(self._needs_plain_path, family))
        if is_data and self._becomes_claim(source, family):
            return BindTarget(self._new_claim(source, ""))
        is_running = any(each.is_writable and _below(path, each.path) is not None for each in self._mounted)
        if source.is_own and not (sources.node or is_running or _is_device(source)):
            return BindTarget()
        if path != source.path and source.is_writable:
            self._warn(source, f"{source.key} stays at {path} on its node, where the project already runs on it")
        kind = sources.kinds.get(source.path) if source.is_own or sources.is_here else None
        earlier = next((each.type for each in self._mounted if each.path == path), "")
        plain = BindTarget(path=path, path_type=_PATH_TYPES.get(kind or "", earlier) if is_data else "")
        if not (is_data and source.is_writable):
            return plain
        is_placed_alike = len({_constraints(self._project.services[name]) for name in _services(family)}) == 1
        is_directory = plain.path_type != "File" and kind != "special"
        if not (is_directory and is_placed_alike and sources.nodes.support_directories):
            return plain
        require_upgraded(Feature.HOST_DIRECTORIES, sources.nodes.versions)
        return BindTarget(self._new_claim(source, path, has_files=is_running or kind == "directory", family=family))

    def _becomes_claim(self, source: _Source, family: list[_Source]) -> bool:
        sources = self._sources
        is_relative = source.key.startswith(".") or (source.is_own and not sources.node)
        if not (sources.is_deploy and is_relative and sources.kinds.get(source.path) == "empty"):
            return False
        if _is_device(source) or not any(each.is_writable for each in family):
            return False
        path = self._path_on_node(source)
        in_use = [
            *(each.path for each in self._mounted if each.is_writable),
            *(each.path for each in self._claims if each.is_in_place),
        ]
        if any(_below(path, each) is not None or _below(each, path) is not None for each in in_use):
            return False
        # A service that mounts a directory around it from the node would not see the claim's files.
        outer = (self._targets[each.path] for each in self._all if self._inside(source, each))
        return not any(each.path and not is_system_path(each.path) for each in outer)

    def _new_claim(
        self, source: _Source, path: str, *, has_files: bool = False, family: list[_Source] | None = None
    ) -> BindClaim:
        name = object_name(self._project.name, source.key, "dir")
        name = object_name(name, digest(source.key)[:4]) if name in self._names else name
        self._names.add(name)
        node = self._first_node(source, path, family) if family else ""
        annotations = {
            BIND_SOURCE: source.key,
            HOST_DIRECTORY: path,
            HAS_FILES: "true" if has_files else "",
            SELECTED_NODE: node,
            ENABLED: "false" if source.is_excluded else "",
        }
        return BindClaim(name, source.key, path, bool(path), node, filled(**annotations))

    def _first_node(self, source: _Source, path: str, family: list[_Source]) -> str:
        """Return the node that has the directory, or "" to take that of the first pod."""
        sources, is_constrained = self._sources, chooses_nodes(self._project.services[source.users[0][0]])
        if sources.node and not is_constrained:
            return sources.nodes.names.get(sources.node, sources.node)
        users = (nodes for each, nodes in sources.nodes.running.items() if _below(each, path) is not None)
        if len(running := sorted({node for nodes in users for node in nodes})) > 1:
            self._notes.refuse(
                f"services.{source.users[0][0]}.volumes",
                f"{', '.join(_services(family))} write to {path} on the nodes {', '.join(running)}: choose the one "
                "with the data with `orchestr8 compose up --bind-node NODE`, or use an NFS volume",
            )
        elif not (running or is_constrained):
            advice = f"choose one with {sources.node_option}"
            self._warn(source, f"{path} will be on the node that first runs the service: {advice}")
        return next(iter(running), "")

    def _report_place(self, source: _Source, claim: BindClaim) -> None:
        """Say so if the user seems to expect other files than those of the claim."""
        sources = self._sources
        node = sources.nodes.names.get(sources.node, sources.node)
        is_other_node = node not in ("", claim.node) and sources.node != sources.recorded.node
        is_other_path = sources.is_here and source.key == claim.key and source.path != claim.path
        if claim.node and (is_other_node or is_other_path):
            self._warn(
                source,
                f"{source.key} stays at {claim.path} on node {claim.node}, as the claim {claim.name}. To use other "
                "files, delete that claim, which keeps the directory",
            )

    def _check_exclusion(self, source: _Source, target: BindTarget) -> None:
        if not source.is_excluded or (claim := target.claim) is None or is_opted_out(claim.annotations):
            return
        if target.sub_path:
            why = f"{BACKUP_KEY}: {source.key} is backed up as a part of {claim.key}: move it out of that directory"
            self._notes.refuse(f"services.{source.users[0][0]}.volumes", why)
        else:
            self._warn(
                source, f"{BACKUP_KEY} applies to new claims: annotate the claim {claim.name} with {ENABLED}=false"
            )

    def _with_inner_claims(self, source: _Source) -> BindTarget:
        """A claim that is older than the mount of a directory around it is mounted there too."""
        target = self._targets[source.path]
        if not (target.claim or target.path) or self._is_system(source):
            return target
        inner = [
            (rest, BindTarget(each))
            for each in self._claims
            if not each.is_in_place and each != target.claim and (rest := _below(each.key, source.key))
        ]
        return replace(target, inner=tuple(inner))

    def _inside(self, source: _Source, outer: _Source) -> str:
        """Return the source's path in ``outer``, or "". Without a node, the project's paths are on another machine."""
        is_comparable = bool(self._sources.node) or source.is_own == outer.is_own
        return (is_comparable and _below(source.path, outer.path)) or ""

    def _is_system(self, source: _Source) -> bool:
        return is_system_path(source.path) and (not source.is_own or source.path.endswith((".sock", ".socket")))

    def _needs_plain_path(self, source: _Source) -> bool:
        """One claim cannot serve a service that is meant to run on many nodes, or pass mounts on."""
        for name, mount in source.users:
            service = self._project.services[name]
            is_spread = workloads.is_for_swarm(service) and workloads.replicas_of(service) > 1
            if service.get("deploy", {}).get("mode") == "global" or (is_spread and not source.is_own):
                return True
            if mount.get("bind", {}).get("propagation", "").endswith(("shared", "slave")):
                return True
        return False

    def _path_on_node(self, source: _Source) -> str:
        """Return where the source is on the node, which may have the project in another directory than this machine."""
        if not source.is_own or any(each.path == source.path for each in self._mounted):
            return source.path
        path = posixpath.normpath(f"{self._base}/{source.key}") if self._base and source.key[0] == "." else ""
        if source.key.startswith(("..", "~")):
            targets = {mount["target"] for _, mount in source.users}
            same = (each for each in self._unmatched() if each.target in targets)
            path = next((each.path for each in same if each.path.endswith(_suffix(source.key))), path)
        has_data = any(each.is_writable and _below(each.path, path) is not None for each in self._mounted)
        return path if path and (has_data or not self._sources.is_here) else source.path

    def _directory_on_node(self) -> str:
        """Return the project directory that best explains the paths that are in use, or ""."""
        own = str(self._project.directory)
        votes = Counter(
            each.path.removesuffix(_suffix(each.key)) for each in self._claims if each.path and _is_in_project(each.key)
        )
        if not votes and any(_below(each.path, own) is not None for each in self._mounted):
            return own
        for source in (each for each in self._all if _is_in_project(each.key)):
            suffix, targets = _suffix(source.key), {mount["target"] for _, mount in source.users}
            for each in (each for each in self._unmatched() if each.path.endswith(suffix)):
                votes[each.path.removesuffix(suffix)] += 2 if each.target in targets else 1 if suffix else 0
        return next((base for base, count in votes.most_common(1) if count), "")

    def _unmatched(self) -> Iterator[MountedPath]:
        written = {each.path for each in self._all}
        return (each for each in self._mounted if each.path not in written)

    def _warn(self, source: _Source, text: str) -> None:
        self._notes.warn(f"services.{source.users[0][0]}.volumes", text)


def _key(project: Project, mount: Object) -> str:
    source = PurePosixPath(mount["source"])
    if mount.get(HOME_PATH):
        return str(mount[HOME_PATH])
    if not (mount.get(IS_RELATIVE) or source.is_relative_to(project.directory)):
        return posixpath.normpath(source)
    relative = posixpath.relpath(source, project.directory)
    return relative if relative.split("/")[0] in (".", "..") else f"./{relative}"


def _is_in_project(key: str) -> bool:
    return key.split("/")[0] == "."


def _suffix(key: str) -> str:
    """Return the part of a key that is the same on every machine: ``/data`` for ``../data``."""
    return "".join(f"/{part}" for part in key.split("/") if part not in (".", "..", "~"))


def _below(path: str, outer: str) -> str | None:
    """Return the rest of a path or key that is in ``outer``, which is "" if they are equal, or else None."""
    if not (path and outer and f"{path}/".startswith(f"{outer.rstrip('/')}/")):
        return None
    rest = path[len(outer) :].strip("/")
    return None if rest.split("/")[0] == ".." else rest


def _is_device(source: _Source) -> bool:
    """Return whether the source is the ``device`` of a volume, by which the user asks for that very directory."""
    return any(mount["type"] == "volume" for _, mount in source.users)


def _services(family: list[_Source]) -> list[str]:
    return list(dict.fromkeys(name for each in family for name, _ in each.users))


def _constraints(service: Object) -> frozenset[str]:
    written = service.get("deploy", {}).get("placement", {}).get("constraints", ())
    return frozenset(each for each in written if "node.role" not in each)
