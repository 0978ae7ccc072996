"""The files on which a part's result depends, and a digest of each area among them."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from tests.runner import record, selection
from tests.runner.areas import AREAS, DOCUMENTS, Area
from tests.runner.parts import Part
from tests.runner.references import References, is_test
from tests.runner.repository import Tree

_TESTS = "tests"  # stands beside the areas for the part's definition, tests and helpers
_DIGEST_CHARACTERS = 8


@dataclass(frozen=True)
class Fingerprint:
    """``digests`` identifies the content. ``modified`` also reveals an edit that was undone while the part ran."""

    digests: Mapping[str, str]
    modified: Mapping[str, int]


class Inputs:
    def __init__(self, tree: Tree) -> None:
        self._tree = tree
        self._files = tree.contents.keys() - {record.FILE}
        self._references = References({file: tree.contents[file] for file in self._files})
        self._areas: dict[str, set[str]] = {name: set() for name in (*AREAS, _TESTS)}
        for file in self._files:
            names = selection.areas_of(file) or [_TESTS if file.startswith("tests/") else "core"]
            for name in [DOCUMENTS] if DOCUMENTS in names else names:
                self._areas[name].add(file)

    def list_files(self, part: Part) -> dict[str, set[str]]:
        """Return the part's inputs by area. It depends on areas as a whole, but on single tests and documents."""
        areas = self._areas
        if part.tests:
            own = (file for file in filter(part.contains, self._files) if is_test(file) or file in part.tests)
            used = self._references.follow(own)
            areas = {name: areas[name] for name, area in AREAS.items() if is_used_by(area, part)}
            areas |= {name: used & self._areas[name] for name in (DOCUMENTS, _TESTS)}
        return {name: files for name, files in areas.items() if files}

    def fingerprint(self, part: Part) -> Fingerprint:
        """``part`` must be as parts.py defines it, without a scope or a seed."""
        files = self.list_files(part)
        quick = part.quick()
        definition = repr((part.command(""), part.setup, part.slow_setup, quick.options, quick.environment))
        digests = {name: self._digest(files[name]) for name in sorted(files)}
        digests[_TESTS] = self._digest(files.get(_TESTS, ()), definition)
        return Fingerprint(digests, {file: self._tree.modified[file] for each in files.values() for file in each})

    def _digest(self, files: Iterable[str], prefix: str = "") -> str:
        digest = hashlib.sha256(prefix.encode())
        for file in sorted(files):
            content = self._tree.contents[file]
            digest.update(repr((file, file in self._tree.executables, len(content))).encode() + content)
        return digest.hexdigest()[:_DIGEST_CHARACTERS]


def is_used_by(area: Area, part: Part) -> bool:
    return not any(fnmatchcase(part.name, pattern) for pattern in area.unused_by.split())
