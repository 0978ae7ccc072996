"""Tests of an unmodified kopf operator: a custom resource, a timer and a finalizer that blocks deletion."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cluster.clients import operator_of_echoes
from tests.cluster.clients.operator_of_echoes import GROUP, PLURAL, VERSION
from tests.cluster.clients.programs import Program

_STATUS = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
_SPEC = {"type": "object", "required": ["text"], "properties": {"text": {"type": "string", "maxLength": 5}}}
_SCHEMA = {"type": "object", "properties": {"spec": _SPEC, "status": _STATUS}}
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": f"{PLURAL}.{GROUP}"},
    "spec": {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": PLURAL, "singular": "echo", "kind": "Echo"},
        "versions": [
            {
                "name": VERSION,
                "served": True,
                "storage": True,
                "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": _SCHEMA},
            }
        ],
    },
}


def echo(text: str) -> str:
    return json.dumps(
        {"apiVersion": f"{GROUP}/{VERSION}", "kind": "Echo", "metadata": {"name": "e"}, "spec": {"text": text}}
    )


@contextmanager
def operating(kubectl: Program, log: Path) -> Iterator[None]:
    program = Program("kopf", kubectl.kubeconfig, kubectl.home)
    words = ("run", "--standalone", "--namespace", kubectl.namespace, operator_of_echoes.__file__)
    with log.open("wb") as output:
        running = subprocess.Popen(program.command(*words), env=program.environment, stdout=output, stderr=output)
        try:
            yield
        finally:
            running.terminate()
            running.wait(20)


@pytest.mark.program("kopf", "ran its main job", "as a host process: runs an operator with a timer and a finalizer")
def test_kopf_operator_runs_timer_and_finalizer(kubectl: Program, tmp_path: Path) -> None:
    kubectl("apply", "-f", "-", stdin=json.dumps(DEFINITION))
    try:
        kubectl("wait", "--for=condition=established", f"crd/{PLURAL}.{GROUP}", "--timeout=20s")
        refused = kubectl("apply", "-f", "-", stdin=echo("too long"), code=1)
        assert "spec.text: Too long" in refused.stderr
        with operating(kubectl, tmp_path / "operator.log"):
            kubectl("apply", "-f", "-", stdin=echo("hello"))
            kubectl("wait", "--for=jsonpath={.status.heard}=hello", "echo/e", "--timeout=30s")
            kubectl("wait", "--for=jsonpath={.status.ticks}=3", "echo/e", "--timeout=30s")
            assert kubectl.out("get", "echo", "e", "-o", "jsonpath={.metadata.finalizers[0]}") == f"{GROUP}/cleanup"
            kubectl("delete", "echo", "e", "--timeout=30s")
        assert "farewell e" in (tmp_path / "operator.log").read_text()
    finally:
        kubectl("delete", "crd", f"{PLURAL}.{GROUP}", "--timeout=30s")
