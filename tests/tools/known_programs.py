"""``python -m tests.tools.known_programs``: generate docs/reference/programs.md from the tests' ``program`` markers."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "reference" / "programs.md"
EXTENTS = ("ran its main job", "only started", "only installed", "only a dry run")
_TEXT = """\
# Programs known to work

The tests run these third-party programs unmodified, from Debian, conda-forge or PyPI packages rather than from their
official images. `python -m tests.tools.known_programs` generates this page from the tests' markers.

{sections}
## Other programs

The tests also run [eight whole applications](../development/testing.md#the-fleet), such as WordPress and Gitea.
[The test reports](../development/test-reports.md#third-party-programs) list the operators that have run only once or
not at all. The interfaces that they need are implemented: the [kubelet API](kubelet-api.md),
[aggregated API servers](../development/design/extensions.md) and [log files](pods.md#log-collectors). MetalLB needs
[`requireClass`](../guide/configure.md#load-balancer-addresses).
"""


@dataclass(frozen=True)
class Run:
    """One test's use of one program. ``file`` is the test file, relative to the repository root."""

    program: str
    extent: str
    what: str
    file: Path


def runs() -> Iterator[Run]:
    """Yield a run for each ``program`` marker in the test sources."""
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        source = path.read_text()
        for node in ast.walk(ast.parse(source)) if "mark.program" in source else ():
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.mark.program":
                program, extent, what = map(ast.literal_eval, node.args)
                if extent not in EXTENTS:
                    raise ValueError(f"{path}:{node.lineno}: {extent!r} must be one of {EXTENTS}")
                yield Run(program, extent, what, path.relative_to(ROOT))


def text() -> str:
    """Return the generated page."""
    ordered = sorted(runs(), key=lambda run: (EXTENTS.index(run.extent), run.program.lower()))
    sections = [_section(extent, list(members)) for extent, members in groupby(ordered, key=lambda run: run.extent)]
    return _TEXT.format(sections="\n".join(sections))


def _section(extent: str, members: list[Run]) -> str:
    """Return a heading and one list item per program, which links each use to its test."""
    lines = [f"## {extent.capitalize()}\n"]
    for program, uses in groupby(members, key=lambda run: run.program):
        lines.append(f"- **{program}:** " + "; ".join(f"[{run.what}](../../{run.file})" for run in uses))
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    PAGE.write_text(text())
