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
NOT_RUN = (
    *("prometheus-adapter", "nfs-subdir-external-provisioner", "local-path-provisioner"),
    *("Fluent Bit", "Promtail", "Vector", "Grafana", "Envoy Gateway"),
)
_TEXT = """\
# Programs known to work

The tests run these third-party programs unmodified, from Debian, conda-forge or PyPI packages rather than from their
official images. `python -m tests.tools.known_programs` generates this page from the tests' markers.

{sections}
## Eight whole applications

[The fleet](../development/testing.md#the-fleet) runs Wagtail, Gitea, WordPress, Next.js, MediaWiki, Redmine, DokuWiki
and Prefect. That page has their versions, and says how far each has run. Their images and those of their databases are
stand-ins, which we assemble from Debian, conda-forge, npm and PyPI packages.

## Ran once, outside the tests

On commit 961f5a10, these programs ran once as pods, on one master and one worker. They were built from source, with
shared library versions and without the code for cloud providers, so they were not the official binaries. The tests do
not repeat these runs.

| program | what ran |
|---|---|
| cert-manager 1.19 | its webhook, CA injection, three issuers, and HTTP-01 through the built-in ingress |
| external-secrets 0.20 | its webhook, a token request and the sync of a Secret |
| Flux's kustomize-controller 1.7 | apply, health checks, drift repair and pruning, without Flux's other controllers |
| KEDA 2.19 | scaling from 0 to 2 and back through its external metrics API, without its admission webhook |
| metrics-server 0.8 | scrapes with verified TLS, and `kubectl top` |
| prometheus-operator 0.87 | the chart kube-prometheus-stack 80.11 without Grafana; 10 of its 11 targets were up |
| sealed-secrets 0.34 | sealing and validation through the Service proxy |

## Only its requests compared

ingress-nginx, Kyverno, MetalLB, Reloader, Strimzi, and Zalando's Postgres operator with Patroni have not been run.
[Tests](../../tests/kubernetes/test_operator_calls.py) send a selection of the unusual requests in their source code to
both orchestr8 and kube-apiserver, and compare the responses. MetalLB needs
[`requireClass`](../guide/configure.md#load-balancer-addresses).

## Not tested

{not_run}.

The interfaces that they need are implemented: the [kubelet API](kubelet-api.md),
[aggregated API servers](../development/design/extensions.md) and
[log files](pods.md#log-collectors). The tests run Prometheus with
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
    sections = [_section(extent, list(members)) for extent, members in groupby(ordered, key=lambda run: run.extent)]
    not_run = [name for name in NOT_RUN if name not in {run.program for run in ordered}]
    return _TEXT.format(sections="\n".join(sections), not_run=", ".join(not_run))


def _section(extent: str, members: list[Run]) -> str:
    """Return a heading and one list item per program, which links each use to its test."""
    lines = [f"## {extent.capitalize()}\n"]
    for program, uses in groupby(members, key=lambda run: run.program):
        lines.append(f"- **{program}:** " + "; ".join(f"[{run.what}](../../{run.file})" for run in uses))
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    PAGE.write_text(text())
