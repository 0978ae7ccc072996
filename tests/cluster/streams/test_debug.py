"""Tests of debug with kubectl and our CLI: ephemeral containers, pod copies and nodes."""

from __future__ import annotations

import json

import pytest

from tests.cluster.clients.objects import IMAGE, RUNS
from tests.cluster.clients.programs import Program
from tests.support.cluster.streams.attach import start

_LIST_PROCESSES = "for p in /proc/[0-9]*; do tr '\\0' ' ' <$p/cmdline; echo; done; echo looked"


@pytest.mark.conformance("Ephemeral Container Creation")
@pytest.mark.parametrize("name", ["kubectl", "orchestr8"])
def test_ephemeral_container_sees_its_target_and_runs_once(name: str, kubectl: Program, cli: Program) -> None:
    start(kubectl, "p", f"{RUNS} # the target")
    program = kubectl if name == "kubectl" else cli
    words = ("debug", "-i", "p", f"--image={IMAGE}", "--target=main", "-c", "look", "--", "sh")
    with program.running(*words) as process:
        assert process.stdin is not None and process.stdout is not None and process.stderr is not None
        # Keep stdin open, because the client is detached three seconds after the end of its input.
        process.stdin.write(_LIST_PROCESSES + "\nexit 5\n")
        process.stdin.flush()
        assert process.wait(60) == 0, process.stderr.read()
        output = process.stdout.read()
    assert "# the target" in output and "looked" in output
    kubectl("wait", "--for=jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=5", "pod/p")
    status = json.loads(kubectl.out("get", "pod", "p", "-o", "json"))["status"]
    assert status["phase"] == "Running" and status["ephemeralContainerStatuses"][0]["restartCount"] == 0
    assert "looked" in kubectl.out("logs", "p", "-c", "look")


def test_debug_shell_shares_the_pod_network(kubectl: Program) -> None:
    start(kubectl, "p", "mkdir /tmp/w; echo inside >/tmp/w/index.html; httpd -f -p 127.0.0.1:9090 -h /tmp/w")
    with kubectl.at_terminal("debug", "-it", "p", f"--image={IMAGE}", "-c", "shell", "--", "sh") as terminal:
        terminal.types_until("wget -q -O - http://127.0.0.1:9090/\r", "inside\r\n")
        terminal.type("exit 0\r")
        assert terminal.ends() == 0


def test_debug_copies_the_pod(kubectl: Program, cli: Program) -> None:
    start(kubectl, "p", RUNS)
    words = (f"--image={IMAGE}", "-c", "look", "--", "sh", "-c", "echo here; sleep 600")
    kubectl("debug", "p", "--copy-to=copied", *words)
    cli("debug", "p", "--copy-to=copied-too", *words)
    for name in ("copied", "copied-too"):
        kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=40s")
        names = kubectl.out("get", "pod", name, "-o", "jsonpath={.spec.containers[*].name}")
        assert names == "main look"
        assert kubectl.until(("logs", name, "-c", "look"), bool) == "here"


def test_debug_node_mounts_the_host_files(kubectl: Program, cli: Program) -> None:
    # Do not list the parent directory: the worker replaces files there while the pod starts, which makes ls fail.
    for program in (kubectl, cli):
        program("debug", "node/w1", f"--image={IMAGE}", "--", "ls", "/host/var/lib/orchestr8/worker/pki")
        (name,) = kubectl.out("get", "pods", "-o", "name").split()
        kubectl("wait", "--for=jsonpath={.status.phase}=Succeeded", name, "--timeout=40s")
        assert "ca.crt" in kubectl.out("logs", name).split()
        assert kubectl.out("get", name, "-o", "jsonpath={.spec.nodeName} {.spec.hostPID}") == "w1 true"
        kubectl("delete", name)
