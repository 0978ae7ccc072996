"""Find and read the files of a Compose project, handling variables, overrides, ``extends`` and ``include``.

The result is one model in the long syntax, with absolute paths. The user's ``x-`` keys are removed, so any ``x-`` key
in the model is our own.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from orchestr8.compose import COMPOSE_FILE_NAMES, keys, shapes, yaml_file
from orchestr8.compose.coolify import dialect
from orchestr8.compose.settings import SETTINGS_KEY
from orchestr8.compose.shapes import KeyProblem
from orchestr8.compose.values import Interpolated
from orchestr8.compose.variables import VariableUsage, interpolate, parse_env_file
from orchestr8.compose.yaml_file import Document
from orchestr8.manifests.manifest_text import FILE_BYTES, ManifestError
from orchestr8.manifests.yaml_values import YamlError
from orchestr8.util import text_files

Model = dict[str, Any]
VARIABLES = "x-variables"  # on a service, secret or config: the variables of the project that defines it
INTERPOLATED = "x-interpolated"  # on a service, a config or the settings: the keys with a variable, such as command
IS_RELATIVE = "x-is-relative"  # on a bind mount: the source was relative to the project or the home directory
HOME_PATH = "x-home-path"  # on a bind mount: the source as it was written, if that starts with ~
STANDARD_INPUT = Path("-")
_OVERRIDES = tuple(f"{stem}.override.{end}" for stem in ("compose", "docker-compose") for end in ("yml", "yaml"))
_PROJECT_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*")
_MAX_NESTING = 32
_MAX_READS = 1000


@dataclass(frozen=True, slots=True)
class Options:
    """The project's command-line options and the environment variables."""

    files: Sequence[str] = ()
    name: str | None = None
    directory: str | None = None
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    environ: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FileScope:
    """The context for interpreting a file: its variables, and the base ``directory`` of relative paths."""

    directory: Path
    variables: Mapping[str, str]
    home: Path | None = None

    def path(self, written: str) -> Path:
        if written == "~" or written.startswith("~/"):
            written = str(self.home or Path.home()) + written[1:]
        return Path(os.path.normpath(self.directory / written))


class ProjectFiles:
    """Finds a project's files and name, and reads its model on demand. Raises ManifestError."""

    def __init__(self, options: Options, here: FileScope | None = None) -> None:
        self.usage = VariableUsage()
        self._documents_of: dict[Path, list[Document]] = {}
        self._text_of: dict[Path, str] = {}
        self._reads = 0
        self._here = here = here or FileScope(Path.cwd(), options.environ)
        start = here.path(options.directory or ".")
        env_files = [here.path(each) for each in options.env_files]
        named = options.files or self._files_from_environment(self._scope(start, env_files, here.variables))
        self._paths = [STANDARD_INPUT if each == "-" else here.path(each) for each in named] or self._find_files(start)
        is_given = options.directory or self._paths[:1] in ([], [STANDARD_INPUT])
        scope = self._scope(start if is_given else self._paths[0].parent, env_files, here.variables)
        self.name = self._name(options.name or scope.variables.get("COMPOSE_PROJECT_NAME"), scope)
        self.scope = replace(scope, variables={**scope.variables, "COMPOSE_PROJECT_NAME": self.name})

    @property
    def where(self) -> str:
        return ", ".join(map(shown, self._paths))

    def translate_template(self) -> dialect.Template | None:
        """Call this once, before ``model``. Return None for an ordinary project."""
        documents = [each.value for path in self._paths for each in self._documents(path)]
        scope = self.scope
        text = "\n".join(self._text_of.values())
        try:
            found, variables = dialect.translate(documents, text, scope.variables, lambda e: self.exists(scope.path(e)))
        except ValueError as error:
            raise ManifestError(self.where, str(error)) from error
        self.scope = replace(scope, variables=variables)
        return found and replace(found, directories=[str(scope.path(each)) for each in found.directories])

    def model(self) -> Model:
        self._require_files()
        model = self._project(self._paths, self.scope, ())
        for each in (*model.get("services", {}).values(), *model.get("configs", {}).values(), model.get(SETTINGS_KEY)):
            found: set[str] = set()
            if each is not None:
                each |= _plain(each, "", found) | {INTERPOLATED: sorted(found)}
        plain: Model = _plain(model, "", set())
        return plain

    def exists(self, path: Path) -> bool:
        return path.exists() and not path.is_dir()

    def read_text(self, path: Path) -> str:
        return _read_text(path)

    def env_file(self, path: Path, variables: Mapping[str, str], *, raw: bool = False) -> dict[str, str]:
        try:
            return parse_env_file(self.usage.count(self.read_text(path)), variables, self.usage, raw=raw)
        except ValueError as error:
            raise ManifestError(shown(path), str(error)) from error

    def stand_ins(self, env_files: Sequence[Model]) -> Mapping[str, Mapping[str, str]]:
        """Return the variables of those of the services' env files that are not to be read, by path."""
        return {}

    def search_directories(self, start: Path) -> tuple[Path, ...]:
        return (start, *start.parents)

    def _find_files(self, start: Path) -> list[Path]:
        """Return the Compose file in a directory or its nearest parent, and its override file."""
        for directory in self.search_directories(start):
            found, overrides = (
                [directory / name for name in each if self.exists(directory / name)]
                for each in (COMPOSE_FILE_NAMES, _OVERRIDES)
            )
            if found:
                return found[:1] + overrides[:1]
        return []

    def _require_files(self) -> None:
        if not self._paths:
            names = f"{COMPOSE_FILE_NAMES[0]} or {COMPOSE_FILE_NAMES[2]}"
            problem = f"no {names} found in this directory or its parents: specify the file with -f"
            raise ManifestError(str(self._here.directory), problem)

    @staticmethod
    def _files_from_environment(scope: FileScope) -> list[str]:
        separator = scope.variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep
        return [str(scope.path(each)) for each in scope.variables.get("COMPOSE_FILE", "").split(separator) if each]

    def _scope(self, directory: Path, env_files: Sequence[Path], outer: Mapping[str, str]) -> FileScope:
        """Return a project's scope. The variables in ``outer`` take precedence over those in the env files."""
        variables: dict[str, str] = {}
        for path in env_files or filter(self.exists, [directory / ".env"]):
            variables |= self.env_file(path, {**variables, **outer})
        return FileScope(directory, {**variables, **outer}, self._here.home)

    def _name(self, given: str | None, scope: FileScope) -> str:
        if given:
            if not _PROJECT_NAME.fullmatch(given):
                raise ManifestError(
                    f"project name {given!r}",
                    "use only lower-case letters, digits, - and _, and start with a letter or digit",
                )
            return given
        self._require_files()
        written = ""
        for path in self._paths:
            for document in self._documents(path):
                named = Document({"name": document.value.get("name")}, ())
                written = self._long_form(named, path, scope).get("name") or written
        name = re.sub(r"[^a-z0-9_-]", "", (written or scope.directory.name).lower()).lstrip("_-")
        if not name:
            raise ManifestError(self.where, "the project has no name: set one with -p or `name:`")
        return name

    def _documents(self, path: Path) -> list[Document]:
        if path not in self._documents_of:
            text = self._text_of[path] = self.read_text(path)
            try:
                documents = list(yaml_file.documents(text))
            except YamlError as error:
                line, problem = text_files.likely_mistake(text) or (error.line, str(error))
                raise ManifestError(f"{shown(path)}:{line}", problem) from error
            if not all(isinstance(each.value, dict) for each in documents):
                raise ManifestError(shown(path), "not a Compose file: expected a map with `services:`")
            self._documents_of[path] = documents
        return self._documents_of[path]

    def _long_form(self, document: Document, path: Path, scope: FileScope) -> Model:
        self._reads += 1
        try:
            if self._reads > _MAX_READS:
                raise KeyProblem("", f"include and extends refer to more than {_MAX_READS} files")
            model: Model = shapes.long_form(self._interpolated(document.value, scope, ""), keys.FILE)
        except KeyProblem as error:
            mistake = None if path == STANDARD_INPUT else text_files.likely_mistake(self.read_text(path))
            hint = f" (line {mistake[0]}: {mistake[1]})" if mistake else ""
            raise ManifestError(shown(path), f"{error}{hint}") from error
        _make_absolute(model, scope)
        return model

    def _interpolated(self, value: Any, scope: FileScope, path: str) -> Any:
        if isinstance(value, dict):
            return {key: self._interpolated(item, scope, f"{path}.{key}".lstrip(".")) for key, item in value.items()}
        if isinstance(value, list):
            return [self._interpolated(item, scope, f"{path}[{index}]") for index, item in enumerate(value)]
        if not isinstance(value, str):
            return value
        try:
            text = interpolate(value, scope.variables, self.usage)
        except ValueError as error:
            raise KeyProblem(path, str(error)) from error
        names = dialect.REFERENCE.findall(value.replace("$$", ""))
        return Interpolated(text) if text != value and may_be_secret(names, scope.variables) else text

    def _project(self, paths: Sequence[Path], scope: FileScope, including: tuple[Path, ...]) -> Model:
        model: Model = {}
        for path in paths:
            if path in including or len(including) > _MAX_NESTING:
                raise ManifestError(shown(path), "include: the file includes itself")
            for document in self._documents(path):
                own = self._long_form(document, path, scope)
                services = own.get("services", {})
                own["services"] = {name: self._extended(name, services, document, path, scope) for name in services}
                for included in own.pop("include", ()):
                    model = shapes.merged(model, self._included(included, scope, (*including, path)), keys.FILE)
                for replaced in document.replaced:
                    model = shapes.without(model, replaced)
                model = shapes.merged(model, own, keys.FILE)
        for section in ("services", "secrets", "configs"):
            for each in model.get(section, {}).values():
                each.setdefault(VARIABLES, scope.variables)
        return model

    def _included(self, include: Model, scope: FileScope, including: tuple[Path, ...]) -> Model:
        paths = [scope.path(each) for each in include["path"]]
        if not paths:
            return {}
        directory = scope.path(include["project_directory"]) if "project_directory" in include else paths[0].parent
        env_files = [scope.path(each) for each in include.get("env_file", ())]
        return self._project(paths, self._scope(directory, env_files, scope.variables), including)

    def _extended(
        self, name: str, services: Model, document: Document, path: Path, scope: FileScope, nesting: int = 0
    ) -> Model:
        """Return a service merged with the service that it extends."""
        service = dict(services[name])
        if (extends := service.pop("extends", None)) is None:
            return service
        where, replaced = f"{shown(path)}: services.{name}.extends", document.replaced
        if nesting > _MAX_NESTING:
            raise ManifestError(where, "the service extends itself")
        if "file" in extends:
            path = scope.path(extends["file"])
            scope = replace(scope, directory=path.parent)
            document = next(iter(self._documents(path)), Document({}, ()))
            services = self._long_form(document, path, scope).get("services", {})
        if extends["service"] not in services:
            raise ManifestError(where, f"{shown(path)} has no service {extends['service']!r}")
        base = self._extended(extends["service"], services, document, path, scope, nesting + 1)
        for each in replaced:
            base = shapes.without(base, each[2:]) if each[:2] == ("services", name) else base
        extended: Model = shapes.merged(base, service, keys.SERVICE)
        return extended


def is_hidden(definition: Model, *keys: str) -> bool:
    """Return whether a service or config has a variable in one of these keys, such as ``environment.NAME``."""
    return any(key in definition.get(INTERPOLATED, ()) for key in keys)


def may_be_secret(names: Iterable[str], variables: Mapping[str, str]) -> bool:
    """A template's marker stands for a host name, or for a value that already has a Secret."""
    return any(
        each != "COMPOSE_PROJECT_NAME" and not dialect.MARKER.fullmatch(variables.get(each, "")) for each in names
    )


def _plain(value: Any, path: str, found: set[str]) -> Any:
    """Return the value with ordinary strings, and add the path of each interpolated one to ``found``."""
    if isinstance(value, dict):
        return {
            str(key): item if key == VARIABLES else _plain(item, f"{path}.{key}" if path else key, found)
            for key, item in value.items()
        }
    if isinstance(value, list):
        return [_plain(item, path, found) for item in value]
    if isinstance(value, Interpolated):
        found.add(path)
        return str(value)
    return value


def _make_absolute(model: Model, scope: FileScope) -> None:
    for service in model.get("services", {}).values():
        if "context" in service.get("build", {}):
            service["build"]["context"] = str(scope.path(service["build"]["context"]))
        for env_file in service.get("env_file", ()):
            env_file["path"] = str(scope.path(env_file["path"]))
        if "label_file" in service:
            service["label_file"] = [str(scope.path(each)) for each in service["label_file"]]
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind" and mount.get("source"):
                mount[IS_RELATIVE] = not mount["source"].startswith("/")
                if mount["source"].startswith("~"):
                    mount[HOME_PATH] = os.path.normpath(mount["source"])
                mount["source"] = str(scope.path(mount["source"]))
    for definition in (*model.get("secrets", {}).values(), *model.get("configs", {}).values()):
        if "file" in definition:
            definition["file"] = str(scope.path(definition["file"]))
    for volume in model.get("volumes", {}).values():
        options = volume.get("driver_opts", {})
        if "bind" in options.get("o", "").split(",") and options.get("device"):
            options["device"] = str(scope.path(options["device"]))


def shown(path: Path) -> str:
    """Return a path for display, relative to the working directory if possible."""
    if path == STANDARD_INPUT:
        return "standard input"
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


def _read_text(path: Path) -> str:
    try:
        if path == STANDARD_INPUT:
            data = sys.stdin.buffer.read(FILE_BYTES + 1)
        else:
            with path.open("rb") as file:
                data = file.read(FILE_BYTES + 1)
        if len(data) > FILE_BYTES:
            raise ValueError(f"the file is larger than {FILE_BYTES >> 20} MiB")
        return text_files.decode(data)
    except (OSError, ValueError) as error:
        raise ManifestError(shown(path), getattr(error, "strerror", None) or str(error)) from error
