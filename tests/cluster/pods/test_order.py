"""Tests of the order in which containers start and stop, and of pod termination.

The containers are real processes that log their starts and stops to a shared directory.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.cluster.api import is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.pods.helpers import ended_by_deadline, has_ended, output, state_of
from tests.cluster.space import Space

AT_BOOK = [{"name": "book", "mountPath": "/book"}]
IDLE = "while :; do sleep 0.1; done"
PATIENT = {"periodSeconds": 1, "timeoutSeconds": 10, "failureThreshold": 30}  # for startup probes


def writes(name: str, **fields: Any) -> dict[str, Any]:
    """Return a container that logs its SIGTERM, and logs its start once it handles that signal."""
    script = f"trap 'echo {name} >>/book/stops; exit 0' TERM; echo {name} >>/book/starts; {IDLE}"
    return container(script, name=name, volumeMounts=AT_BOOK, **fields)


def book(cluster: Cluster, name: str) -> tuple[Path, dict[str, Any]]:
    """Create a directory that outlives the pod, and return it with a volume that mounts it."""
    directory = cluster.lab.directory / name
    directory.mkdir()
    return directory, {"name": "book", "hostPath": {"path": str(directory)}}


@pytest.mark.conformance("init-container-starts-app-restartnever-pod")
def test_sidecars_start_before_the_job_and_stop_in_reverse_order(cluster: Cluster, here: Space) -> None:
    directory, volume = book(cluster, "ordered")
    started = {"exec": {"command": ["test", "-e", "/book/ready"]}, **PATIENT}
    prepare = "until [ -s /book/starts ]; do sleep 0.1; done; sleep 1; touch /book/ready"
    hook = {"postStart": {"exec": {"command": ["sh", "-c", prepare]}}}
    first = writes("first", restartPolicy="Always", startupProbe=started, lifecycle=hook)
    init = container("echo init >>/book/starts; ls /book/ready", name="init", volumeMounts=AT_BOOK)
    job = container("echo job >>/book/starts; sleep 1; echo job >>/book/stops", volumeMounts=AT_BOOK)
    has_logged = {"exec": {"command": ["grep", "-q", "second", "/book/starts"]}, **PATIENT}
    sidecars = [first, init, writes("second", restartPolicy="Always", startupProbe=has_logged)]
    spec = {"volumes": [volume], "restartPolicy": "Never", "terminationGracePeriodSeconds": 20}
    here.create(pod("ordered", job, initContainers=sidecars, **spec))
    output(cluster, here, "ordered")
    assert (directory / "starts").read_text().split() == ["first", "init", "second", "job"]
    assert (directory / "stops").read_text().split() == ["job", "second", "first"]
    done = here.get("Pod", "ordered")
    assert [state_of(done, name)["terminated"]["exitCode"] for name in ("first", "second")] == [0, 0]


def test_deletion_runs_sidecar_hooks_first_and_stops_sidecars_last(cluster: Cluster, here: Space) -> None:
    directory, volume = book(cluster, "deleted")
    hook = {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/book/stops"]}}}
    # If the hook did not run while main is stopping, main would be killed without logging its stop.
    stop = "until [ -s /book/stops ]; do sleep 0.1; done; sleep 1; echo main >>/book/stops; exit 0"
    main = container(f"trap '{stop}' TERM; echo main >>/book/starts; {IDLE}", volumeMounts=AT_BOOK)
    (directory / "starts").touch()
    proxy = writes("proxy", restartPolicy="Always", lifecycle=hook)
    here.create(pod("deleted", main, initContainers=[proxy], volumes=[volume], terminationGracePeriodSeconds=20))
    here.pod_when("deleted", "is ready", is_ready)
    until("both containers handle SIGTERM", (directory / "starts").read_text, holds=lambda text: len(text.split()) == 2)
    cluster.kubectl("delete", "pod", "-n", here.name, "deleted", "--timeout=50s")
    assert (directory / "stops").read_text().split() == ["hook", "main", "proxy"]


def test_crashed_sidecar_restarts_and_gates_pod_readiness(cluster: Cluster, here: Space) -> None:
    _, volume = book(cluster, "crashing")
    script = "if mkdir /book/once; then exit 3; fi; sleep 1; touch /book/fit; while :; do sleep 0.1; done"
    fit = {"exec": {"command": ["test", "-e", "/book/fit"]}, "periodSeconds": 1}
    proxy = container(script, name="proxy", volumeMounts=AT_BOOK, restartPolicy="Always", readinessProbe=fit)
    here.create(pod("crashing", initContainers=[proxy], volumes=[volume], restartPolicy="Never"))
    ready = here.pod_when("crashing", "is ready", is_ready)
    (status,) = ready["status"]["initContainerStatuses"]
    assert (status["restartCount"], status["ready"], status["started"]) == (1, True, True)
    assert status["lastState"]["terminated"]["exitCode"] == 3
    here.delete("Pod", "crashing")


@pytest.mark.conformance("Pods, ActiveDeadlineSeconds")
def test_a_pod_past_its_deadline_is_stopped_and_failed(cluster: Cluster, here: Space) -> None:
    here.create(pod("late", container(f"trap 'exit 0' TERM; echo listens; {IDLE}"), terminationGracePeriodSeconds=20))
    done = ended_by_deadline(cluster, here, "late")
    assert (done["status"]["phase"], done["status"]["reason"]) == ("Failed", "DeadlineExceeded")
    assert state_of(done)["terminated"]["exitCode"] == 0, "the container handled SIGTERM"
    until("the event is recorded", lambda: here.events("late"), holds=lambda reasons: "DeadlineExceeded" in reasons)


@pytest.mark.conformance(
    "Container Runtime, TerminationMessage, from container's log output of failing container",
    "Container Runtime, TerminationMessage, from file of succeeding container",
    "Container Runtime, TerminationMessage, from log output of succeeding container",
    "Container Runtime, TerminationMessagePath, non-root user and non-default path",
)
def test_termination_message_comes_from_the_file_or_the_log(cluster: Cluster, here: Space) -> None:
    by_file = container("id -u >/dev/termination-log; exit 3", securityContext={"runAsUser": 1000})
    user = {"runAsUser": 1000}
    own_path = container(
        "echo elsewhere >/tmp/why", name="second", terminationMessagePath="/tmp/why", securityContext=user
    )
    by_log = container("echo last words; exit 4", name="third", terminationMessagePolicy="FallbackToLogsOnError")
    well, silent = (
        container(script, name=name, terminationMessagePolicy="FallbackToLogsOnError")
        for name, script in (("fourth", "echo fine >/dev/termination-log"), ("fifth", "echo nobody needs this"))
    )
    here.create(pod("says-why", by_file, own_path, by_log, well, silent, restartPolicy="Never"))
    done = here.pod_when("says-why", "has finished", has_ended)
    assert [state_of(done, name)["terminated"]["message"] for name in ("main", "second", "third")] == [
        "1000\n",
        "elsewhere\n",
        "last words\n",
    ]
    assert state_of(done, "fourth")["terminated"]["message"] == "fine\n"
    assert "message" not in state_of(done, "fifth")["terminated"]


def test_grpc_probe_determines_readiness(cluster: Cluster, here: Space) -> None:
    """The server sends the canned frames of a gRPC health response to every client."""
    settings, headers = r"\000\000\000\004\000\000\000\000\000", r"\000\000\001\001\004\000\000\000\001\210"
    message = r"\000\000\007\000\000\000\000\000\001\000\000\000\000\002\010\00"
    trailers = r"\000\000\017\001\005\000\000\000\001\000\013grpc-status\001\060"

    def serves(status: int) -> dict[str, Any]:
        script = f"while :; do printf '{settings}{headers}{message}{status}{trailers}' | nc -l -p 5000; done"
        # Only the first and the third failure in a row are recorded, so they must not be connection errors.
        listens = {"exec": {"command": ["sh", "-c", "netstat -ltn | grep -q :5000"]}, **PATIENT}
        probe = {"grpc": {"port": 5000}, "periodSeconds": 1, "timeoutSeconds": 10}
        return container(script, startupProbe=listens, readinessProbe=probe)

    here.create(pod("grpc-serving", serves(1)), pod("grpc-other", serves(2)))
    here.pod_when("grpc-serving", "is ready", is_ready)
    until(
        "the probe of grpc-other fails",
        lambda: [each["message"] for each in here.objects("Event") if each["reason"] == "Unhealthy"],
        holds=lambda messages: any("NOT_SERVING" in text for text in messages),
    )
    assert not is_ready(here.get("Pod", "grpc-other"))
    here.delete("Pod", "grpc-serving")
    here.delete("Pod", "grpc-other")
