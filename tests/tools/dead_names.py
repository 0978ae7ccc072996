"""Find references to nonexistent files and modules in comments, docstrings and docs (`make check` runs this).

A file can be referred to by a suffix of its path, such as ``test_docs.py`` for ``tests/unit/test_docs.py``. Refer to
files of other projects without their extension, or by URL (https://...).
"""

from __future__ import annotations

import ast
import io
import re
import sys
import tokenize
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
TOP_DIRECTORIES = ("orchestr8", "tests", "docs", "systemd", "bundle", ".ci")

_FILE = re.compile(r"(?<![\w/.:*{}<>$=-])(?:[\w.-]+/)*[\w-]+\.(?:py|md)\b(?![/\w(-])")
_DIRECTORY = re.compile(r"(?<![\w/.:*{}<>$=~-])(?:[a-z0-9_-]+/)+(?=[`\s),;:]|\.\s|$)")
# orchestr8.io is our API group.
_MODULE = re.compile(r"(?<![\w/.:@-])(?!orchestr8\.io\b)(?:orchestr8|tests)(?:\.[a-z_]\w*)+(?:\.\w+)*(?![\w/(-])")
_TOP_MODULES = "|".join(sorted(path.stem for path in (ROOT / "orchestr8").iterdir() if path.stem[0] != "_"))
# Without the package prefix, match only classes and constants (``store.view.View``): ``store.view`` could be a method.
_CLASS = re.compile(rf"(?<![\w/.:@\"'-])(?:{_TOP_MODULES})(?:\.[a-z_]\w*)*\.[A-Z]\w*")
_LINK = re.compile(r"\]\((?!https?:)([^)\s]+)\)")
_HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
_DEFINITIONS = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


class DeadName(NamedTuple):
    """A reference to something that does not exist, and its location."""

    path: Path
    line: int
    name: str

    def __str__(self) -> str:
        return f"{self.path.relative_to(ROOT)}:{self.line}: there is no {self.name}"


def dead_names(path: Path) -> list[DeadName]:
    """Return the dead references in a Markdown file, or in the comments and docstrings of a Python file."""
    text = path.read_text()
    if path.name == "CHANGELOG.md":  # it names what was removed
        dead = list(_dead_links(path, text))
    elif path.suffix == ".md":
        dead = [*_dead_links(path, text), *_dead_in(_LINK.sub("]", text))]
    else:
        dead = list(_dead_in(text))
        if dead:  # parse the file only if there are candidates
            begins = _comments_and_docstrings(text)
            dead = [each for each in dead if each[1] >= begins.get(each[0], sys.maxsize)]
    return [DeadName(path, line, name) for line, _, name in sorted(dead)]


def _dead_in(text: str) -> Iterator[tuple[int, int, str]]:
    checks = ((_FILE, _is_path), (_DIRECTORY, _is_path), (_MODULE, _is_module), (_CLASS, _is_in_program))
    for pattern, exists in checks:
        yield from (_place(match, 0) for match in pattern.finditer(text) if not exists(match[0].rstrip("/")))


def _dead_links(path: Path, text: str) -> Iterator[tuple[int, int, str]]:
    for match in _LINK.finditer(text):
        name, _, part = match[1].partition("#")
        page = path.parent / name if name else path
        if not page.exists() or (part and part not in _headings(page)):
            yield _place(match, 1)


@cache
def _headings(page: Path) -> frozenset[str]:
    """Return the anchors that GitHub generates for the headings of a page."""
    text = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    return frozenset(re.sub(r"[^\w\s-]", "", title.lower()).replace(" ", "-") for title in _HEADING.findall(text))


def _place(match: re.Match[str], group: int) -> tuple[int, int, str]:
    """Return the line and column of the match, and the text of the group."""
    before = match.string[: match.start()]
    return before.count("\n") + 1, len(before) - before.rfind("\n") - 1, match[group]


def _comments_and_docstrings(source: str) -> dict[int, int]:
    """Map each line that has a comment or docstring to the column where it starts."""
    tokens = tokenize.generate_tokens(io.StringIO(source).readline)
    begins = {token.start[0]: token.start[1] for token in tokens if token.type == tokenize.COMMENT}
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, _DEFINITIONS) and ast.get_docstring(node, clean=False) is not None:
            begins |= dict.fromkeys(range(node.body[0].lineno, (node.body[0].end_lineno or 0) + 1), 0)
    return begins


@cache
def _path_ends() -> frozenset[str]:
    """Return every path suffix of every file and directory."""
    within = [each.relative_to(ROOT) for top in TOP_DIRECTORIES for each in (ROOT / top).rglob("*")]
    paths = [each.parts for each in within if "__pycache__" not in each.parts]
    paths += [(each.name,) for each in ROOT.iterdir()]
    return frozenset("/".join(parts[start:]) for parts in paths for start in range(len(parts)))


def _is_path(name: str) -> bool:
    return name in _path_ends()


@cache
def _is_module(name: str) -> bool:
    """Return whether the dotted name is a module, or a name that appears in the source of a module or package."""
    parts = name.split(".")
    for count in range(len(parts), 0, -1):
        module = ROOT.joinpath(*parts[:count])
        source = module / "__init__.py" if module.is_dir() else module.with_suffix(".py")
        if source.exists():
            return count == len(parts) or re.search(rf"\b{parts[count]}\b", source.read_text()) is not None
        if module.is_dir():
            return count == len(parts)
    return False


def _is_in_program(name: str) -> bool:
    return _is_module(f"orchestr8.{name}")


def main() -> int:
    """Print every dead reference, and return 1 if there are any."""
    files = [path for top in TOP_DIRECTORIES for kind in ("*.py", "*.md") for path in (ROOT / top).rglob(kind)]
    dead = [each for path in sorted([*ROOT.glob("*.md"), *files]) for each in dead_names(path)]
    for each in dead:
        print(each)
    if dead:
        print(
            "A comment, docstring or document names a file or module that does not exist (any more).\n"
            "Write its present name, or the end of its path (agent/pods/sync.py); better, say what it does instead.\n"
            "docs/development/conformance.md follows tests that moved: .venv/bin/python -m tests.conformance none"
        )
    return 1 if dead else 0


if __name__ == "__main__":
    sys.exit(main())
