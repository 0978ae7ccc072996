"""Tests of third-party user interfaces against the API: k9s and Kubernetes Web View."""

from __future__ import annotations

import json
import re
import urllib.error
import urllib.request
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.clients import packages
from tests.cluster.clients.objects import IMAGE, OTHER_IMAGE, deployment
from tests.cluster.clients.programs import BIN, Program, Terminal
from tests.support.ports import free_port

K9S = BIN.parent.parent / ".tmp" / "k9s" / "bin" / "k9s"


@pytest.fixture(scope="module")
def web_view() -> Path:
    return packages.web_view()


def _rolled_out(kubectl: Program, image: str) -> None:
    kubectl("apply", "-f", "-", stdin=json.dumps(deployment(replicas=1, image=image)))
    kubectl("rollout", "status", "deployment/web", "--timeout=40s")


@pytest.mark.program(
    "k9s", "ran its main job", "lists resources, shows logs, opens a shell, rolls back and runs our plugins"
)
def test_k9s(kubectl: Program) -> None:
    assert K9S.exists(), "`make test-packages` installs it"
    _rolled_out(kubectl, OTHER_IMAGE)
    _rolled_out(kubectl, IMAGE)
    (pod,) = until(
        "one pod is left", lambda: kubectl.out("get", "pods", "-o", "name").split(), holds=lambda pods: len(pods) == 1
    )
    settings = kubectl.home / ".config" / "k9s"
    settings.mkdir(parents=True)
    (settings / "config.yaml").write_text("k9s: {skipLatestRevCheck: true, ui: {splashless: true}}\n")
    (settings / "plugins.yaml").write_text((BIN.parent.parent / "docs/examples/k9s-plugins.yaml").read_text())
    environment = kubectl.environment | {"PATH": f"{BIN}:{kubectl.environment['PATH']}"}
    with Terminal([str(K9S), "--logFile", str(kubectl.home / "k9s.log")], environment, columns=200) as terminal:

        def step(keys: str, *words: str) -> None:
            terminal.type(keys)
            for each in words:
                terminal.draws(each)

        step("", pod.removeprefix("pod/"), "Running")
        step("l", "started")
        step("\x1b", "RESTARTS")
        step("s", "<<K9s-Shell>>")
        step("echo $((6 * 7))x\r", "42x")
        step("exit\r", "Running")
        step("W", "is running on", "Press Enter to return")
        step("\r", "Running")
        step(":deploy\r", "UP-TO-DATE")
        step(":rs\r", "DESIRED")
        old = kubectl.out("get", "rs", "-o", "jsonpath={.items[?(@.spec.replicas==0)].metadata.name}")
        step(f"/{old}\r", "[1]")
        step("\x0c", "Rollback")
        step("\t\r", "rolled")
    assert (
        kubectl.out("get", "deployment/web", "-o", "jsonpath={.spec.template.spec.containers[0].image}") == OTHER_IMAGE
    )


@pytest.mark.program(
    "Kubernetes Web View", "ran its main job", "tables, usage, logs and search, with newer libraries than it pins"
)
def test_kubernetes_web_view(web_view: Path, kubectl: Program) -> None:
    _rolled_out(kubectl, IMAGE)
    pod, port = kubectl.out("get", "pods", "-o", "jsonpath={.items[0].metadata.name}"), free_port()

    def page(path: str) -> str:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as answer:
                return answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                server.terminate()
                raise AssertionError(f"{path}: {server.communicate()[1][-3000:]}") from error
        except OSError:
            return ""

    options = (f"--port={port}", f"--kubeconfig-path={kubectl.kubeconfig}", "--show-container-logs")
    code = {"PYTHONPATH": str(web_view)}
    with replace(kubectl, name="python").running("-m", "kube_web", *options, env=code) as server:
        clusters = until("the server responds", lambda: page("/clusters"), holds=bool, seconds=60)
        cluster = re.findall(r'href="(/clusters/[^/"]+)"', clusters)[0]
        here = f"{cluster}/namespaces/{kubectl.namespace}"
        assert kubectl.namespace in page(cluster)
        assert all(each in page(f"{cluster}/nodes?join=metrics") for each in ("w1", "w2", "CPU Usage"))
        assert all(each in page(f"{here}/deployments,pods") for each in (pod, "1/1", "Running"))
        until(
            "the Deployment's page shows its pod and its event",
            lambda: page(f"{here}/deployments/web"),
            holds=lambda html: pod in html and "ScalingReplicaSet" in html,
        )
        until("the log is shown", lambda: page(f"{here}/deployments/web/logs"), holds=lambda html: "started" in html)
        assert f"{here}/deployments/web" in page("/search?q=web&type=deployments")
