"""Match a path against an ignore file, and compare with regular expressions. An input's first line is the path."""

from __future__ import annotations

import posixpath
import re
import warnings

from orchestr8 import limits
from orchestr8.api.images.dockerfile.context_files import normalize_source
from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules
from orchestr8.errors import BadRequest
from tests.fuzz.target import Target

_WILDCARDS = {"**/": "(?:.*/)?", "*": "[^/]*", "?": "[^/]"}
_SEEDS = (b"a/b/c.md\n**/*.md\n!a/?/c*", b"a/b\n# a\n/a/\n! ./a/b", b"a1*\n[a-c][^a]\\*", b"a/b.c\n**.c\na/**")


def run(data: bytes) -> None:
    first, _, text = data.decode(errors="replace").partition("\n")
    path = normalize_source(first[:40]) or "a"
    try:
        with warnings.catch_warnings(action="error"):
            rules = IgnoreRules(text, "ignore")
    except BadRequest as error:
        assert error.message.startswith("ignore line ")
        return
    is_excluded, parents = rules.excludes(path), [path[: each.start()] for each in re.finditer("/", path)]
    assert IgnoreRules(text.replace("\n", "\r\n\r\n")).excludes(path) == is_excluded
    assert is_excluded or all(map(rules.may_restore_below, filter(rules.excludes, parents)))
    # The reference lacks classes, escapes and ** within a name, and it backtracks.
    if len(text) < 200 and text.count("*") < 6 and not re.search(r"[\[\\]|\*\*(?!/[a-z?*])|\.\.", text):
        assert is_excluded == _excludes(text, [*parents, path])


def _excludes(text: str, paths: list[str]) -> bool:
    for line in (each.strip() for each in reversed(text.split("\n")) if not each.startswith("#")):
        pattern = posixpath.normpath(line.removeprefix("!").strip()).lstrip("/")
        expression = "".join(_WILDCARDS.get(each) or re.escape(each) for each in re.findall(r"\*\*/|.", pattern))
        if any(re.fullmatch(expression, each) for each in paths):
            return not line.startswith("!")
    return False


TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=limits.DOCKERFILE_BYTES,
    budget_seconds=2.0,
    words=(b"**/", b"\n!", b"[a-z]", b"[[:alpha:]]", b"../", b"\\"),
)
