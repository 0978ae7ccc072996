"""``python -m tests.tools.known_programs``: generate docs/reference/programs.md from the tests' ``program`` markers."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs" / "reference" / "programs.md"
EXTENTS = ("ran its main job", "only started", "only installed", "only a dry run")
NOT_RUN = (
    *("metrics-server", "KEDA", "prometheus-adapter", "nfs-subdir-external-provisioner", "local-path-provisioner"),
    *("Fluent Bit", "Promtail", "Vector", "Prometheus Operator", "Grafana", "cert-manager", "Envoy Gateway"),
)
_TEXT = """\
# Programs known to work

The tests run these third-party programs unmodified, from Debian, conda-forge or PyPI packages rather than from their
official images. `python -m tests.tools.known_programs` generates this page from the tests' markers.

| program | extent | what is tested | test |
|---|---|---|---|
{rows}

## Not tested

{not_run}

The interfaces that they need are implemented: the [kubelet API](kubelet-api.md),
[aggregated API servers](../development/design/aggregated-servers.md) and
[log files](../guide/run-applications.md#log-collectors). Prometheus is tested with
[the example configuration](../examples/prometheus.yaml), not with the kube-prometheus manifests.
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
    rows = [f"| {run.program} | {run.extent} | {run.what} | [{run.file.name}](../../{run.file}) |" for run in ordered]
    not_run = [f"- {name}" for name in NOT_RUN if name not in {run.program for run in ordered}]
    return _TEXT.format(rows="\n".join(rows), not_run="\n".join(not_run))


if __name__ == "__main__":
    PAGE.write_text(text())
