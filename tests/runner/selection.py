"""Choose the system tests and VM parts that a set of changed files needs."""

from __future__ import annotations

import functools
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase

from tests.runner.areas import AREAS, Area
from tests.runner.parts import Part
from tests.runner.references import References, is_test
from tests.vm import parts as vm


@dataclass(frozen=True)
class Selection:
    areas: list[str]
    files: list[str]
    vms: list[str]

    def narrow(self, parts: Iterable[Part]) -> list[Part]:
        """Return the parts that contain a selected file, reduced to those files."""
        files = ((part, tuple(filter(part.contains, self.files))) for part in parts)
        return [replace(part, tests=own, ignored=(), may_be_empty=bool(part.marker)) for part, own in files if own]


def select(changed: Collection[str], contents: Mapping[str, bytes]) -> Selection:
    """Select among ``contents``, which are all files of the repository. A source file in no area counts as core."""
    files = sorted(contents)
    of_tests = {file for file in changed if file.startswith("tests/")}
    names = {name for file in set(changed) - of_tests for name in areas_of(file) or ["core"]}
    areas = [AREAS[name] for name in names]
    patterns = [pattern for area in areas for pattern in test_patterns(area)]
    affected = _find_users(of_tests, contents) if of_tests else set()
    tests = [file for file in filter(is_test, files) if file in affected or any(matches(file, it) for it in patterns)]
    vms = {part for area in areas if area.vms for part in vm.choose(",".join(area.vms.split()))}
    vms |= {part for part in vm.ALL if any(path.partition("::")[0] in affected for path in vm.paths_of(part))}
    return Selection(sorted(names), tests, [part for part in vm.ALL if part in vms])


@functools.cache
def areas_of(file: str) -> list[str]:
    return [name for name, area in AREAS.items() if any(matches(file, each) for each in source_patterns(area))]


def source_patterns(area: Area) -> list[str]:
    return [each[1:] if each.startswith("/") else f"orchestr8/{each}" for each in area.sources.split()]


def test_patterns(area: Area) -> list[str]:
    return [f"tests/{each}" for each in area.tests.split()]


def matches(file: str, pattern: str) -> bool:
    """Return whether the pattern names the file or a directory above it. A star does not match a slash."""
    names, wanted = file.split("/"), pattern.split("/")
    return len(names) >= len(wanted) and all(map(fnmatchcase, names, wanted))


def _find_users(changed: set[str], contents: Mapping[str, bytes]) -> set[str]:
    """Return the tests that use a changed file of the test suite, even one that has been deleted."""
    references = References({**dict.fromkeys(changed, b""), **contents})
    return {file for file in filter(is_test, contents) if not changed.isdisjoint(references.follow([file]))}
