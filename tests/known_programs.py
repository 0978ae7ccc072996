"""``python -m tests.known_programs``: write docs/reference/programs.md from the marks ``program`` of the tests."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "docs" / "reference" / "programs.md"
EXTENTS = ("ran its main job", "only started", "only installed", "only a dry run")
NOT_RUN = (
    *("metrics-server", "KEDA", "prometheus-adapter", "nfs-subdir-external-provisioner", "local-path-provisioner"),
    *("Fluent Bit", "Promtail", "Vector", "Prometheus Operator", "Grafana", "cert-manager", "Envoy Gateway"),
)
_TEXT = """\
# Programs known to work

The tests run these programs of others, unmodified. `python -m tests.known_programs` writes this page from their marks.
No program runs from its maker's image: the programs come from Debian, conda-forge and PyPI.

| program | how far | what it did | test |
|---|---|---|---|
{rows}

## Not run

No test runs these, so they are not known to work:

{not_run}

What they build on is served: [the kubelet's API](kubelet-api.md),
[aggregated servers](../development/design/aggregated-servers.md),
[log files](../guide/run-applications.md#log-collectors).
Prometheus has the rights and the configuration of [the example](../examples/prometheus.yaml); kube-prometheus'
manifests were not installed.
"""


@dataclass(frozen=True)
class Run:
    """Describe what one test does with one program. ``file`` is the test's, from the repository's root."""

    program: str
    extent: str
    what: str
    file: Path


def runs() -> Iterator[Run]:
    """Yield what the marks say, which are read from the source."""
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        source = path.read_text()
        for node in ast.walk(ast.parse(source)) if "mark.program" in source else ():
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "pytest.mark.program":
                program, extent, what = map(ast.literal_eval, node.args)
                if extent not in EXTENTS:
                    raise ValueError(f"{path}:{node.lineno}: {extent!r} must be one of {EXTENTS}")
                yield Run(program, extent, what, path.relative_to(ROOT))


def text() -> str:
    """Return the page as it would be written today."""
    ordered = sorted(runs(), key=lambda run: (EXTENTS.index(run.extent), run.program.lower()))
    rows = [f"| {run.program} | {run.extent} | {run.what} | [{run.file.name}](../../{run.file}) |" for run in ordered]
    not_run = [f"- {name}" for name in NOT_RUN if name not in {run.program for run in ordered}]
    return _TEXT.format(rows="\n".join(rows), not_run="\n".join(not_run))


if __name__ == "__main__":
    PAGE.write_text(text())
