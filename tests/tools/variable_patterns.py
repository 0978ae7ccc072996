"""Find regular expressions and globs that are built from variable text (`make check` runs this).

These engines backtrack while they hold the interpreter's lock, so a user's pattern could freeze a daemon. A pattern may
consist only of literals, module constants and escaped text, unless it is listed in REVIEWED.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The keys are FILE:FUNCTION, below orchestr8/.
REVIEWED = {
    "applications/followed_images.py:major_tag_pattern": "the keys of a constant table",
    "master/applications/updates.py:_check": "the values of that table",
    "api/cluster/authentication_validation.py:_selects_claim": "callers pass literal claim names",
    "api/images/dockerfile/ignore_rules.py:_parse_token": "one character class, without repetition",
    "compose/builds.py:running_builds": "DNS labels, in the command or in the limited child process",
    "doctor/facts.py:_parse_version_after": "callers pass literal prefixes",
    "applications/databases/upgrade.py:values": "callers pass literal keys and patterns",
    "master/ingress/classic/guards.py:_restricting_directive": "the caller passes literal separators",
    "master/sources/git.py:_newest_reference": "a tag has at most one *, and a name at most 600 characters",
    "master/sources/render/generated.py:_renamed": "escaped alternatives, in the limited child process",
    "master/storage/health/velero.py:_matches": "short patterns and names, and fnmatch does not backtrack across a *",
    "upgrade/inbox.py:_files": "a path of our own with one *",
    "worker/agent/host/devices.py:_matching": "from the host's settings file",
}

_RE_FUNCTIONS = ("compile", "findall", "finditer", "fullmatch", "match", "search", "split", "sub", "subn")
# The position of each function's pattern.
_FUNCTIONS = {
    **{f"re.{name}": 0 for name in _RE_FUNCTIONS},
    **{f"fnmatch.{name}": 1 for name in ("filter", "fnmatch", "fnmatchcase")},
    **dict.fromkeys(("fnmatch.translate", "glob.glob", "glob.iglob", "glob.translate"), 0),
}
_PATH_METHODS = ("glob", "rglob", "full_match")
_PATTERN_KEYWORDS = ("pattern", "pat", "pathname")
_ESCAPES = ("re.escape", "glob.escape")
_MAY_HAVE_PATTERNS = re.compile(r"\bre\b|glob|match\b|pattern=")  # parsing every file would take seconds
_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)


def variable_patterns(source: str) -> list[tuple[int, str]]:
    """Return the line and function of each variable pattern. Code that runs on import sees no user's text."""
    tree = ast.parse(source)
    imports = _imported_names(tree)
    return sorted(
        (line, function) for scope in _outermost_functions(tree) for line, function in _Scope(scope, imports).check()
    )


def _imported_names(tree: ast.Module) -> dict[str, str]:
    names = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            names |= {each.asname or each.name: prefix + each.name for each in node.names}
    return names


def _outermost_functions(node: ast.AST) -> Iterator[ast.AST]:
    for child in ast.iter_child_nodes(node):
        yield from [child] if isinstance(child, _SCOPES) else _outermost_functions(child)


def _names(target: ast.expr) -> set[str]:
    return {each.id for each in ast.walk(target) if isinstance(each, ast.Name)}


class _Scope:
    """A function with the functions inside it. A local name is constant if everything assigned to it is."""

    def __init__(self, function: ast.AST, imports: dict[str, str]) -> None:
        self._function, self._imports = function, imports
        self._nodes = list(ast.walk(function))

    def check(self) -> Iterator[tuple[int, str]]:
        calls = {node.func: node for node in self._nodes if isinstance(node, ast.Call)}
        for node in self._nodes:
            if not isinstance(node, ast.Name | ast.Attribute) or (position := self._pattern_position(node)) is None:
                continue
            if call := calls.get(node):
                named = [each.value for each in call.keywords if each.arg in _PATTERN_KEYWORDS]
                if all(map(self._is_constant, named or call.args[position:][:1] or call.args)):
                    continue
            elif self._full_name(node) not in _FUNCTIONS:  # a function that is passed on can get any pattern
                continue
            yield node.lineno, self._function_at(node.lineno)

    def _pattern_position(self, node: ast.Name | ast.Attribute) -> int | None:
        if (name := self._full_name(node)) in _FUNCTIONS or name == "msgspec.Meta":
            return _FUNCTIONS.get(name, 0)
        if not isinstance(node, ast.Attribute):
            return None
        # A compiled expression also has a method `match`, whose argument is the text.
        return 0 if node.attr in _PATH_METHODS or (node.attr == "match" and self._is_path(node.value)) else None

    def _is_path(self, node: ast.expr) -> bool:
        name = self._full_name(node.func if isinstance(node, ast.Call) else node)
        return name.endswith(("Path", "path"))

    def _full_name(self, node: ast.expr) -> str:
        if isinstance(node, ast.Attribute):
            return f"{self._full_name(node.value)}.{node.attr}"
        return self._imports.get(node.id, node.id) if isinstance(node, ast.Name) else ""

    def _function_at(self, line: int) -> str:
        functions = (each for each in self._nodes if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef))
        return ["lambda", *(each.name for each in functions if each.lineno <= line <= (each.end_lineno or 0))][-1]

    def _is_constant(self, node: ast.AST, visited: tuple[str, ...] = ()) -> bool:
        match node:
            case ast.Constant():
                return True
            case ast.Call():
                return self._full_name(node.func) in _ESCAPES
            case ast.Name(id=name):
                if not (values := self._assigned_values(node)):
                    return name.isupper()
                return name not in visited and all(self._is_constant(each, (*visited, name)) for each in values)
            case ast.Attribute(value=ast.Name(id=module), attr=name) if module in self._imports:
                return name.isupper()
            case ast.JoinedStr() | ast.FormattedValue() | ast.BinOp() | ast.Attribute() | ast.Tuple():
                parts = (each for each in ast.iter_child_nodes(node) if isinstance(each, ast.expr))
                return all(self._is_constant(each, visited) for each in parts)
        return False

    def _assigned_values(self, use: ast.Name) -> list[ast.AST]:
        """Return the value of each binding of a name, or the function itself if the value is unknown."""
        name = use.id
        values: dict[ast.AST, ast.AST] = {}
        for node in reversed(self._nodes):  # inner comprehensions come first
            match node:
                case ast.Assign(targets=[target], value=value) | ast.For(target=target, iter=value):
                    values |= dict.fromkeys(ast.walk(target), value)
                case ast.GeneratorExp() | ast.ListComp() | ast.SetComp() | ast.DictComp() if use in ast.walk(node):
                    if own := [each.iter for each in node.generators if name in _names(each.target)]:
                        return list(own)
        return [
            values.get(node, self._function)
            for node in self._nodes
            if (isinstance(node, ast.arg) and node.arg == name)
            or (isinstance(node, ast.Name) and node.id == name and isinstance(node.ctx, ast.Store))
        ]


def problems(package: Path, reviewed: dict[str, str]) -> Iterator[str]:
    """Yield each variable pattern that is not reviewed, and each review that no longer applies."""
    unused = set(reviewed)
    for path in sorted(package.rglob("*.py")):
        source = path.read_text()
        for line, function in variable_patterns(source) if _MAY_HAVE_PATTERNS.search(source) else ():
            unused.discard(key := f"{path.relative_to(package)}:{function}")
            if key not in reviewed:
                yield f"{path.relative_to(package.parent)}:{line}: {function} builds a pattern from variable text"
    for path in sorted(package.rglob("*.js")):
        if "vendor" not in path.parts and "RegExp(" in path.read_text():
            yield f"{path.relative_to(package.parent)}: RegExp builds a pattern from variable text"
    yield from (f"{key} has no variable pattern: remove it from REVIEWED" for key in sorted(unused))


def main() -> int:
    """Print every problem, and return 1 if there are any."""
    if found := list(problems(ROOT / "orchestr8", REVIEWED)):
        print(
            *found,
            "A user's pattern can backtrack for hours. Escape the text (re.escape, glob.escape), or use RE2",
            "(orchestr8/api/cel/library/patterns.py). If the pattern is safe, add it with the reason to REVIEWED in",
            "tests/tools/variable_patterns.py.",
            sep="\n",
        )
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
