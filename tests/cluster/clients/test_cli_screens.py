"""Tests of what the command line shows on an 80x24 terminal, and of a user who may read only one namespace."""

from __future__ import annotations

import re

from tests.cluster.clients.programs import Program
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.support.cli.screen import screen_rows

REPORTS = (
    *("get nodes", "get pods", "master list", "network show", "history", "timeline deploy/web", "events"),
    *("rollout history deploy/web", "volume list", "backup list", "certificate status", "upgrade", "top nodes"),
    *("drain w1 --dry-run --force", "whatif drain w1", "doctor --all", "get deploy/missing"),
)


def screen_of(cli: Program, line: str) -> str:
    with cli.at_terminal(*line.split()) as terminal:
        assert terminal.ends() != 2, terminal.shown
    # Words are never split, and other tests may have left objects with very long names.
    text = "\n".join(screen_rows(re.sub(r"([^\s\x1b]{72})[^\s\x1b]+", r"\1", terminal.shown)))
    print(f"$ orchestr8 {line}\n{text}")  # run with -s to look at the screens
    assert text and "Traceback" not in text
    return text


def test_screens_fit(cli: Program) -> None:
    manifest = cli.home / "web.yaml"
    manifest.write_text(cli.out("example").replace("nodePort: 30080", ""))
    assert screen_of(cli, f"apply -f {manifest} --wait").partition("\n\n")[0].splitlines()[2:] == [
        "deployment web rolled out: 3 of 3 available"
    ]
    manifest.write_text(manifest.read_text().replace("orchestr8-example:1", "missing:1"))
    assert screen_of(cli, f"apply -f {manifest} --wait --timeout=3s").count("deployment web:") == 1
    cli.until(["status", "-o", "json"], lambda text: "localhost/missing:1" in text)
    assert "\n  Next" in screen_of(cli, "status")
    for line in REPORTS:
        screen_of(cli, line)


def test_node_roles(cli: Program, kubectl: Program) -> None:
    for program in (cli, kubectl):
        assert re.search(r"^w1 +\S+ +worker ", program.out("get", "nodes"), re.MULTILINE)


def test_namespace_user(cli: Program, shared_cluster: Cluster) -> None:
    file = cli.home / "nora.yaml"
    file.write_text(shared_cluster.masters[0].run([ORCHESTR8, "kubeconfig", "--user=nora", "-n", cli.namespace]).stdout)
    cli("create", "rolebinding", "nora", "--clusterrole=view", "--user=nora")
    nora, her_kubectl = (Program(name, file, cli.home) for name in ("orchestr8", "kubectl"))
    assert "kube-root-ca.crt" in nora.out("get", "configmaps")
    assert "kube-root-ca.crt" in her_kubectl.out("get", "configmaps")
    assert f'"{cli.namespace}"' in her_kubectl("get", "configmaps", "-A", code=1).stderr
    suggested = screen_of(nora, "get configmaps -n default").rpartition("orchestr8 ")[2]
    assert suggested == f"get configmaps -n {cli.namespace}"
    assert "kube-root-ca.crt" in nora.out(*suggested.split())
