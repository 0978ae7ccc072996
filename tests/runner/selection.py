"""Choose the system tests and VM parts that a set of changed files needs."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import PurePosixPath

from tests import ROOT
from tests.runner.areas import AREAS, Area
from tests.runner.parts import Part
from tests.vm import parts as vm

_TEST_FILE = re.compile(r"tests/(.+/)?test_[^/]*\.py")


@dataclass(frozen=True)
class Selection:
    areas: list[str]
    files: list[str]
    vms: list[str]

    def narrow(self, parts: Iterable[Part]) -> list[Part]:
        """Return the parts that contain a selected file, reduced to those files."""
        files = ((part, tuple(filter(part.contains, self.files))) for part in parts)
        return [replace(part, tests=own, ignored=(), may_be_empty=bool(part.marker)) for part, own in files if own]


def select(changed: Iterable[str], files: list[str]) -> Selection:
    """Select among ``files``, which are all those of the repository. A source file in no area counts as core."""
    of_tests = {file for file in changed if file.startswith("tests/")}
    names = {name for file in set(changed) - of_tests for name in areas_of(file) or ["core"]}
    areas = [AREAS[name] for name in names]
    patterns = [pattern for area in areas for pattern in test_patterns(area)]
    affected = _find_users(of_tests, files) if of_tests else set()
    tests = [file for file in filter(is_test, files) if file in affected or any(matches(file, it) for it in patterns)]
    vms = {part for area in areas if area.vms for part in vm.choose(",".join(area.vms.split()))}
    vms |= {part for part in vm.ALL if any(path.partition("::")[0] in affected for path in vm.paths_of(part))}
    return Selection(sorted(names), tests, [part for part in vm.ALL if part in vms])


def areas_of(file: str) -> list[str]:
    return [name for name, area in AREAS.items() if any(matches(file, each) for each in source_patterns(area))]


def source_patterns(area: Area) -> list[str]:
    return [each[1:] if each.startswith("/") else f"orchestr8/{each}" for each in area.sources.split()]


def test_patterns(area: Area) -> list[str]:
    return [f"tests/{each}" for each in area.tests.split()]


def is_test(file: str) -> bool:
    return _TEST_FILE.fullmatch(file) is not None


def matches(file: str, pattern: str) -> bool:
    """Return whether the pattern names the file or a directory above it. A star does not match a slash."""
    names, wanted = file.split("/"), pattern.split("/")
    return len(names) >= len(wanted) and all(map(fnmatchcase, names, wanted))


def _find_users(changed: set[str], files: list[str]) -> set[str]:
    """Return the changed files of the test suite, and all that depend on them."""
    modules = [file for file in files if file.startswith("tests/") and file.endswith(".py")]
    importers: defaultdict[str, set[str]] = defaultdict(set)
    for module in modules:
        for imported in _read_imports(module):
            importers[imported].add(module)
    found, pending = set(changed), list(changed)
    while pending:
        file = pending.pop()
        users = set(_direct_users(file, modules, importers, is_changed=file in changed)) - found
        found |= users
        pending += users
    return found


def _direct_users(
    file: str, modules: list[str], importers: Mapping[str, set[str]], *, is_changed: bool
) -> Iterator[str]:
    path = PurePosixPath(file)
    yield from importers.get(file, ())
    if path.name == "conftest.py":
        yield from (module for module in modules if module.startswith(f"{path.parent}/") and is_test(module))
    elif is_changed and file not in importers and not is_test(file) and path.name != "__init__.py":
        # Data, or a program that tests start. They name the file, its module, or the directory that holds the data.
        names = [path.name, file.removesuffix(".py").replace("/", ".")]
        names += [f'"{each.name}"' for each in path.parents if not (ROOT / each / "__init__.py").exists() and each.name]
        yield from (module for module in modules if any(name in (ROOT / module).read_text() for name in names))


def _read_imports(module: str) -> Iterator[str]:
    """Yield the paths that the module's imports may refer to."""
    try:
        tree = ast.parse((ROOT / module).read_bytes(), module)
    except SyntaxError:
        return  # `make check` reports it
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            names = [node.module or "", *(f"{node.module}.{alias.name}" for alias in node.names)]
        elif isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        else:
            continue
        for name in names:
            yield from (name.replace(".", "/") + suffix for suffix in (".py", "/__init__.py"))
