"""Find the helpers, programs, data and documents that a test uses, by reading its source."""

from __future__ import annotations

import ast
import functools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

_TEST_FILE = re.compile(r"tests/(.+/)?test_[^/]*\.py")
_MODULE = re.compile(r"\b(?:tests|bundle)(?:\.\w+)+|^bundle$", re.MULTILINE)
_PATH_START = re.compile(r"^(\.*/)+")
_SPECIAL_NAMES = ("__init__.py", "__main__.py", "conftest.py")
_MAKEFILE_PROGRAMS = {"tests/downloads.py", "tests/cluster/dashboard/screenshots.py"}  # no test starts them
_PRODUCT = "orchestr8/"  # the map of areas covers it, because most tests run it in other processes


def is_test(file: str) -> bool:
    return _TEST_FILE.fullmatch(file) is not None


@dataclass(frozen=True)
class _Mentions:
    modules: frozenset[str]
    paths: frozenset[str]


class References:
    """The references between files, which are given with their contents. A doubtful reference counts.

    A module refers to its imports, to the modules and files that its strings name, to its packages and to their
    `conftest.py`. Data and programs without an importer also belong to the nearest package.
    """

    def __init__(self, contents: Mapping[str, bytes]) -> None:
        self._files = set(contents)
        self._mentions = {
            file: _read_mentions(content)
            for file, content in contents.items()
            if file.endswith(".py") and not file.startswith(_PRODUCT)
        }
        imported = {f"{module}.py" for each in self._mentions.values() for module in each.modules} & contents.keys()
        # A package that nothing imports is data, such as an application that a test deploys.
        packages = {"tests"} | {
            str(parent)
            for file in contents
            if file in imported or is_test(file)
            for parent in PurePosixPath(file).parents
        }
        self._by_path = _index_by_path([file for file in contents if not file.startswith(_PRODUCT)], packages)
        self._targets = {file: set(self._find_targets(file)) for file in self._mentions}
        for file in contents.keys() - imported - _MAKEFILE_PROGRAMS:
            path = PurePosixPath(file)
            is_special = path.name in _SPECIAL_NAMES and str(path.parent) in packages
            if file.startswith("tests/") and not is_test(file) and not is_special:
                package = next(parent for parent in path.parents if str(parent) in packages)
                self._targets.setdefault(f"{package}/__init__.py", set()).add(file)

    def follow(self, files: Iterable[str]) -> set[str]:
        """Return the files and everything that they use."""
        found = set(files)
        pending = list(found)
        while pending:
            targets = self._targets.get(pending.pop(), set()) - found
            found |= targets
            pending += targets
        return found & self._files

    def _find_targets(self, file: str) -> Iterator[str]:
        for module in self._mentions[file].modules:
            yield from (f"{module}.py", f"{module}/__init__.py")
        for path in self._mentions[file].paths:
            yield from self._by_path.get(path, ())
        for parent in PurePosixPath(file).parents:
            yield f"{parent}/__init__.py"
            if is_test(file):
                yield f"{parent}/conftest.py"


def _index_by_path(files: list[str], packages: set[str]) -> dict[str, list[str]]:
    """Index each file by its path and by the data directories above it, and a helper also by the ends of its path."""
    index = defaultdict(list)
    for file in files:
        names = file.split("/")
        index[file].append(file)
        if names[0] == "tests" and names[-1] not in _SPECIAL_NAMES:
            for start in range(1, len(names)):
                index["/".join(names[start:])].append(file)
        for end in range(1, len(names)):
            if (directory := "/".join(names[:end])) not in packages:
                index[f"{directory}/"].append(file)
    return index


@functools.lru_cache(maxsize=10_000)
def _read_mentions(source: bytes) -> _Mentions:
    try:
        tree = ast.parse(source)
    except SyntaxError:
        tree = ast.Module([], [])  # every test that uses the module fails
    modules: set[str] = set()
    strings: set[str] = set()
    pending: list[ast.AST] = [tree]
    while pending:
        match node := pending.pop():
            case ast.Import():
                modules.update(alias.name for alias in node.names)
            case ast.ImportFrom():
                modules.update((node.module or "", *(f"{node.module}.{alias.name}" for alias in node.names)))
            case ast.Expr(value=ast.Constant()):
                pass  # a docstring
            case ast.Constant(value=str(text)):
                strings.add(text)
            case ast.BinOp(op=ast.Div(), right=ast.Constant(value=str())):
                base, path = _split_path(node)
                strings.update((path, f"{path}/"))
                pending.append(base)
            case _:
                pending += ast.iter_child_nodes(node)
    text = "\n".join(strings)
    started = _MODULE.findall(text.replace(" import ", "."))
    modules.update(started, (name.rpartition(".")[0] for name in started), (f"{name}.__main__" for name in started))
    paths = {_PATH_START.sub("", each).partition("::")[0] for each in strings}
    paths |= {f"{each}/" for each in paths if "/" in each}
    return _Mentions(frozenset(name.replace(".", "/") for name in modules), frozenset(paths))


def _split_path(node: ast.expr) -> tuple[ast.expr, str]:
    """Split ``ROOT / "docs" / "guide"`` into ``ROOT`` and "docs/guide"."""
    names: list[str] = []
    while isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div) and isinstance(node.right, ast.Constant):
        names.insert(0, str(node.right.value))
        node = node.left
    return node, "/".join(names)
