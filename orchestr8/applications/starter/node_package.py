"""Read a package.json, and the packages of its workspace."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

import msgspec

from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules
from orchestr8.applications.starter.project import SourceTree
from orchestr8.errors import BadRequest

_MEMBERS_MAX = 500
_PATTERNS_MAX = 100
_COMMENT = re.compile(r"""("(?:\\.|[^"\\\n])*+"?|'(?:\\.|[^'\\\n])*+'?)|//.*|/\*(?:[^*]|\*(?!/))*+(?:\*/)?""")
_CONFIG_SUFFIXES = (".js", ".mjs", ".cjs", ".ts", ".mts", ".cts", ".json")


class NodeTool(msgspec.Struct):
    name: str = ""
    version: str = ""


class _DevEngines(msgspec.Struct, rename="camel"):
    runtime: NodeTool | list[NodeTool] = []
    package_manager: NodeTool | list[NodeTool] = []


class _Workspaces(msgspec.Struct):
    packages: list[str] = []


class PackageJson(msgspec.Struct, rename="camel"):
    name: str = ""
    main: str | bool = ""
    module: str = ""
    homepage: str = ""
    scripts: dict[str, object] = {}  # some people keep comments there, as lists
    engines: dict[str, str] = {}
    volta: dict[str, str] = {}
    dev_engines: _DevEngines = msgspec.field(default_factory=_DevEngines)
    package_manager: str = ""
    dependencies: dict[str, str] = {}
    dev_dependencies: dict[str, str] = {}
    workspaces: list[str] | _Workspaces = []


class Package:
    """The package in a directory of the project. Raises BadRequest."""

    def __init__(self, project: SourceTree, directory: str = "") -> None:
        self.project, self.directory = project, directory
        try:
            self.manifest = msgspec.json.decode(self.read("package.json"), type=PackageJson)
        except (msgspec.DecodeError, RecursionError) as error:
            raise BadRequest(f"{self.path('package.json')}: {error}") from error
        self.scripts = {name: text.strip() for name, text in self.manifest.scripts.items() if isinstance(text, str)}
        self.dependencies = self.manifest.dev_dependencies | self.manifest.dependencies
        self._members: list[Package] | None = None

    def path(self, name: str) -> str:
        """Return the path from the project's root, which is itself ""."""
        path = posixpath.normpath(posixpath.join(self.directory, name))
        return "" if path == "." else path

    def has(self, name: str) -> bool:
        return self.project.has(posixpath.join(self.directory, name))

    def read(self, name: str) -> str:
        return self.project.read(self.path(name))

    def config(self, *stems: str) -> str:
        """Return the text of files such as vite.config.ts, without their comments."""
        texts = (self.read(stem + suffix) for stem in stems for suffix in _CONFIG_SUFFIXES)
        return "\n".join(_COMMENT.sub(r"\1", each) for each in texts if each)

    def members(self) -> list[Package]:
        """Return the other packages of the workspace whose root this is."""
        if self._members is None:
            patterns = [*self._workspace_patterns()][:_PATTERNS_MAX]
            rules = IgnoreRules("\n".join(f"{each.rstrip('/')[:200]}/package.json" for each in patterns), "workspaces")
            paths = (each for each in self.project.walk(self.directory) if each.endswith("/package.json"))
            found = (each for each in paths if rules.excludes(each[len(self.directory) :].lstrip("/")))
            directories = [posixpath.dirname(each) for each in found][:_MEMBERS_MAX] if patterns else []
            self._members = [Package(self.project, each) for each in directories if each != self.directory]
        return self._members

    def _workspace_patterns(self) -> Iterator[str]:
        listed = self.manifest.workspaces
        yield from listed if isinstance(listed, list) else listed.packages
        text = re.sub("#.*", "", self.read("pnpm-workspace.yaml"))
        if section := re.search(r"(?m)^packages:(.*+(?:\n(?:[ \t\r-].*+)?+)*+)", text):
            yield from re.findall(r"[!\w.*@][\w.*@/-]*+", section[1])


def tools(declared: NodeTool | list[NodeTool]) -> list[NodeTool]:
    return declared if isinstance(declared, list) else [declared]


def major_version(text: str) -> int:
    """Return the first number of a version or range, or 0."""
    return int(found[0]) if (found := re.search("[0-9]{1,4}", text)) else 0
