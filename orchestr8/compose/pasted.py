"""Load a Compose project from pasted text, without access to this machine's files or environment."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from orchestr8.compose.bind_sources import BindSources, PathKind, bind_mounts
from orchestr8.compose.files import IS_RELATIVE, Options, ProjectFiles, shown
from orchestr8.compose.project import Project, load_files
from orchestr8.manifests.manifest_text import ManifestError
from orchestr8.util import text_files

_FILE = "compose.yaml"
_USE_COMMAND = "or run `orchestr8 deploy DIR` with the project's directory"
_NO_FILES = f"a pasted project cannot use other files: put their content in the Compose file, {_USE_COMMAND}"
_TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")  # mounted from the pod's node


class _PastedFiles(ProjectFiles):
    """A project directory that holds only the Compose file and ``.env``."""

    def __init__(self, name: str, text: str, variables: str) -> None:
        self._texts = {Path.cwd() / _FILE: text, Path.cwd() / ".env": variables}
        super().__init__(Options(files=[_FILE], name=name))

    def exists(self, path: Path) -> bool:
        return path in self._texts

    def read_text(self, path: Path) -> str:
        if path not in self._texts:
            raise ManifestError(shown(path), _NO_FILES)
        try:
            return text_files.decode(self._texts[path].encode())
        except ValueError as error:
            raise ManifestError(shown(path), str(error)) from error


def _refuse_file(path: str) -> NoReturn:
    raise ValueError(_NO_FILES)


NO_BIND_SOURCES = BindSources("", _refuse_file)


def pasted_sources(project: Project) -> BindSources:
    """A pasted project has no other files, so each of its relative paths is missing."""
    kinds: dict[str, PathKind] = {mount["source"]: "empty" for _, mount in bind_mounts(project)}
    return replace(NO_BIND_SOURCES, kinds=kinds, is_deploy=True)


def load_pasted(name: str, text: str, variables: str) -> Project:
    """Return the project. ``variables`` is the content of its ``.env`` file. Raises ManifestError."""
    project = load_files(_PastedFiles(name, text, variables))
    services = {}
    for key, service in project.services.items():
        if "build" in service and not service.get("image"):
            problem = f"a pasted project has no files to build: set `image`, {_USE_COMMAND}"
            raise ManifestError(_FILE, f"services.{key}.build: {problem}")
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind" and not mount.get(IS_RELATIVE) and mount.get("source") not in _TIME_ZONE_FILES:
                problem = f"a pasted project cannot use a node's paths: give {mount['target']} a named volume"
                raise ManifestError(_FILE, f"services.{key}.volumes: {problem}, {_USE_COMMAND}")
        services[key] = {field: value for field, value in service.items() if field != "build"}
    for key, volume in project.volumes.items():
        if "bind" in (each.partition("=")[0] for each in volume.get("driver_opts", {}).get("o", "").split(",")):
            problem = f"a pasted project cannot use a node's paths: remove the options, {_USE_COMMAND}"
            raise ManifestError(_FILE, f"volumes.{key}.driver_opts: {problem}")
    return replace(project, services=services)
