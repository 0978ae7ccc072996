"""Tests that container exits, restarts, probes, hooks and signals behave as in Kubernetes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster import containers
from tests.cluster.api import is_live, is_ready, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.registry import WEB2
from tests.cluster.manifests import FOR_EVER, container, pod, web_container
from tests.cluster.space import Object, Space, space

STUBBORN = "trap '' TERM; while true; do sleep 0.1; done"
SCRATCH = {"name": "scratch", "emptyDir": {}}
AT_SCRATCH = [{"name": "scratch", "mountPath": "/scratch"}]


@pytest.fixture(scope="module")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    with space(shared_cluster.api, "pods") as namespace:
        yield namespace


def has_finished(pod: Object) -> bool:
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def status_of(pod: Object, name: str = "main") -> dict[str, Any]:
    """Return the named container's status, or a placeholder if the node has not reported one yet."""
    statuses: list[dict[str, Any]] = pod["status"].get("containerStatuses", [])
    return next((each for each in statuses if each["name"] == name), {"restartCount": 0, "state": {}})


def last_termination(pod: Object) -> dict[str, Any]:
    """Return the terminated state of the previous container, or {} if there was none."""
    terminated: dict[str, Any] = status_of(pod).get("lastState", {}).get("terminated", {})
    return terminated


# -- exits ------------------------------------------------------------------------------------------------------


@pytest.mark.conformance("Container Runtime, Restart Policy, Pod Phases", "Kubelet, failed pod, terminated reason")
@pytest.mark.parametrize(
    ("script", "policy", "phase", "code", "reason"),
    [
        ("exit 0", "Never", "Succeeded", 0, "Completed"),
        ("exit 3", "Never", "Failed", 3, "Error"),
        ("exit 0", "OnFailure", "Succeeded", 0, "Completed"),
        ("no-such-program", "Never", "Failed", 127, "Error"),
    ],
)
def test_pod_phase_follows_the_container_exit_code(
    cluster: Cluster, here: Space, script: str, policy: str, phase: str, code: int, reason: str
) -> None:
    name = f"ends-{policy.lower()}-{code}"
    here.create(pod(name, container(script), restartPolicy=policy))
    done = here.pod_when(name, "has finished", has_finished)
    assert done["status"]["phase"] == phase
    end = status_of(done)["state"]["terminated"]
    assert (end["exitCode"], end["reason"]) == (code, reason)
    assert end["startedAt"] <= end["finishedAt"]
    assert status_of(done)["restartCount"] == 0 and not is_ready(done)


@pytest.mark.conformance("Container Runtime, Restart Policy, Pod Phases")
def test_failing_container_is_restarted_until_it_succeeds(cluster: Cluster, here: Space) -> None:
    script = "if [ -e /scratch/again ]; then exit 0; fi; touch /scratch/again; exit 4"
    here.create(pod("tries", container(script, volumeMounts=AT_SCRATCH), volumes=[SCRATCH], restartPolicy="OnFailure"))
    done = here.pod_when("tries", "has finished", has_finished)
    assert done["status"]["phase"] == "Succeeded"
    assert status_of(done)["restartCount"] == 1 and last_termination(done)["exitCode"] == 4


@pytest.mark.conformance("Container Runtime, Restart Policy, Pod Phases", "Kubelet, failed pod, delete")
def test_crashing_container_enters_crash_loop_backoff(cluster: Cluster, here: Space) -> None:
    here.create(pod("crashes", container("exit 5")))
    held = here.pod_when(
        "crashes",
        "is in CrashLoopBackOff",
        lambda p: status_of(p)["state"].get("waiting", {}).get("reason") == "CrashLoopBackOff",
    )
    assert status_of(held)["restartCount"] >= 1, "the first restart is immediate"
    assert last_termination(held)["exitCode"] == 5 and held["status"]["phase"] == "Running"
    until("the event is recorded", lambda: here.events("crashes"), holds=lambda reasons: "BackOff" in reasons)
    here.delete("Pod", "crashes")


def test_oom_kill_affects_only_its_own_container(cluster: Cluster, here: Space) -> None:
    greedy = container(
        "until [ -e /tmp/go ]; do sleep 0.1; done; tail /dev/zero",
        name="greedy",
        resources={"limits": {"memory": "16Mi"}, "requests": {"cpu": "1m"}},
    )
    here.create(pod("greedy", greedy, container(name="neighbour")))
    here.pod_when("greedy", "is live", is_live)
    # The OOM kill can also terminate this command.
    cluster.kubectl("exec", "-n", here.name, "greedy", "-c", "greedy", "--", "touch", "/tmp/go", check=False)
    killed = here.pod_when(
        "greedy",
        "has been OOM-killed",
        lambda p: (
            status_of(p, "greedy").get("lastState", {}).get("terminated", {}).get("reason") == "OOMKilled"
            or status_of(p, "greedy")["state"].get("terminated", {}).get("reason") == "OOMKilled"
        ),
    )
    greedy_status = status_of(killed, "greedy")
    end = greedy_status["state"].get("terminated") or greedy_status["lastState"]["terminated"]
    assert end["exitCode"] == 137
    assert status_of(killed, "neighbour")["restartCount"] == 0 and "running" in status_of(killed, "neighbour")["state"]
    here.delete("Pod", "greedy")


def test_image_update_restarts_the_container_in_place(cluster: Cluster, here: Space) -> None:
    here.create(pod("renewed", web_container()))
    before = here.pod_when("renewed", "is ready", is_ready)
    cluster.kubectl("set", "image", "-n", here.name, "pod/renewed", f"web={WEB2}")
    now = here.pod_when(
        "renewed", "runs the new image", lambda pod: is_ready(pod) and status_of(pod, "web")["restartCount"] == 1
    )
    assert now["metadata"]["uid"] == before["metadata"]["uid"]
    page = ("exec", "-n", here.name, "renewed", "--", "wget", "-q", "-O", "-", "http://127.0.0.1:8080/")
    assert cluster.kubectl(*page) == "web:2\n"
    here.delete("Pod", "renewed")


def test_missing_executable_is_reported(cluster: Cluster, here: Space) -> None:
    missing = {**container(), "command": ["/no/such/program"]}
    here.create(pod("missing", missing, restartPolicy="Never"))
    done = here.pod_when("missing", "has finished", has_finished)
    end = status_of(done)["state"]["terminated"]
    assert done["status"]["phase"] == "Failed" and end["exitCode"] == 128
    assert "/no/such/program" in end["message"]


# -- init containers ----------------------------------------------------------------------------------------------


@pytest.mark.conformance("EmptyDir, Shared volumes between containers", "init-container-starts-app-restartalways-pod")
def test_init_containers_run_in_order_before_app_containers(cluster: Cluster, here: Space) -> None:
    steps = [
        container(f"echo {name} >>/scratch/order", name=name, volumeMounts=AT_SCRATCH) for name in ("first", "second")
    ]
    main = container(f"cat /scratch/order; {FOR_EVER}", volumeMounts=AT_SCRATCH)
    here.create(pod("prepared", main, initContainers=steps, volumes=[SCRATCH]))
    done = here.pod_when("prepared", "is live", is_live)
    until(
        "the app container logs the order of the init containers",
        lambda: cluster.kubectl("logs", "-n", here.name, "prepared", "-c", "main").split(),
        holds=lambda order: order == ["first", "second"],
    )
    inits = done["status"]["initContainerStatuses"]
    assert [(each["name"], each["state"]["terminated"]["reason"]) for each in inits] == [
        ("first", "Completed"),
        ("second", "Completed"),
    ]


@pytest.mark.conformance("init-container-fails-stops-app-restartnever-pod")
def test_failed_init_container_fails_a_pod_with_restart_policy_never(cluster: Cluster, here: Space) -> None:
    inits = [container("exit 6", name="fails"), container("exit 0", name="waits")]
    here.create(pod("unprepared", container(), initContainers=inits, restartPolicy="Never"))
    done = here.pod_when("unprepared", "has finished", has_finished)
    assert done["status"]["phase"] == "Failed"
    fails, waits = done["status"]["initContainerStatuses"]
    assert fails["state"]["terminated"]["exitCode"] == 6 and "waiting" in waits["state"]
    assert "waiting" in status_of(done)["state"]


# -- probes -------------------------------------------------------------------------------------------------------


@pytest.mark.conformance(
    "Pod liveness probe, using local file, no restart", "Pod liveness probe, using local file, restart"
)
def test_startup_readiness_and_liveness_probes_run(cluster: Cluster, here: Space) -> None:
    every_second = {"periodSeconds": 1, "timeoutSeconds": 10, "failureThreshold": 2}
    web = web_container(
        startupProbe={"tcpSocket": {"port": 8080}, **every_second, "failureThreshold": 30},
        readinessProbe={"httpGet": {"path": "/healthz", "port": 8080}, **every_second},
        livenessProbe={"exec": {"command": ["test", "-e", "/www/index.html"]}, **every_second},
    )
    here.create(pod("probed", web))
    here.pod_when("probed", "is live", is_live)
    in_it = ("exec", "-n", here.name, "probed", "--")

    cluster.kubectl(*in_it, "rm", "/www/healthz")
    unready = here.pod_when("probed", "is not ready", lambda p: not is_ready(p))
    assert status_of(unready, "web")["restartCount"] == 0 and "running" in status_of(unready, "web")["state"]

    cluster.kubectl(*in_it, "rm", "/www/index.html")
    again = here.pod_when("probed", "is live again", lambda p: is_live(p) and status_of(p, "web")["restartCount"] == 1)
    assert again["status"]["podIP"] == unready["status"]["podIP"]
    until(
        "the probe failure and the restart are recorded",
        lambda: here.events("probed"),
        holds=lambda reasons: {"Unhealthy", "Killing"} <= reasons,
    )


def test_a_container_whose_startup_probe_fails_is_restarted_and_never_ready(cluster: Cluster, here: Space) -> None:
    startup = {"exec": {"command": ["false"]}, "periodSeconds": 1, "failureThreshold": 1}
    here.create(pod("no-start", container(startupProbe=startup)))
    restarted = here.pod_when("no-start", "is restarted", lambda p: status_of(p)["restartCount"] >= 1)
    assert not is_ready(restarted) and not status_of(restarted)["started"]
    here.delete("Pod", "no-start")


# -- hooks and signals --------------------------------------------------------------------------------------------


@pytest.mark.conformance(
    "Pod Lifecycle, post start exec hook", "Pod Lifecycle, prestop exec hook", "Pods, prestop hook"
)
def test_hooks_and_signals_come_in_order(cluster: Cluster, here: Space) -> None:
    main = container(
        "trap 'echo signal >>/out/story; exit 0' TERM; touch /tmp/trapped; while true; do sleep 0.1; done",
        volumeMounts=[{"name": "out", "mountPath": "/out"}],
        readinessProbe={"exec": {"command": ["test", "-e", "/tmp/trapped"]}, "periodSeconds": 1},
        lifecycle={
            "postStart": {"exec": {"command": ["sh", "-c", "echo started >>/out/story"]}},
            "preStop": {"exec": {"command": ["sh", "-c", "echo stopping >>/out/story"]}},
        },
    )
    out = {"name": "out", "hostPath": {"path": "/var/lib/story", "type": "DirectoryOrCreate"}}
    here.create(pod("polite", main, volumes=[out], nodeName="w1", terminationGracePeriodSeconds=30))
    polite = here.pod_when("polite", "is live", is_live)
    w1 = cluster.lab["w1"]
    here.delete("Pod", "polite")
    until_gone(here, "polite")
    assert w1.run(["cat", "/var/lib/story/story"]).stdout.split() == ["started", "stopping", "signal"]
    assert exit_code_of(w1, polite) == "0"


def test_container_ignoring_sigterm_is_killed_after_the_grace_period(cluster: Cluster, here: Space) -> None:
    here.create(pod("stubborn", container(STUBBORN), nodeName="w1", terminationGracePeriodSeconds=1))
    stubborn = here.pod_when("stubborn", "is live", is_live)
    here.delete("Pod", "stubborn")
    until_gone(here, "stubborn")
    assert exit_code_of(cluster.lab["w1"], stubborn) == "137"
    assert not containers.running(cluster.lab["w1"], stubborn)


def test_failed_post_start_hook_restarts_the_container(cluster: Cluster, here: Space) -> None:
    hook = {"postStart": {"exec": {"command": ["sh", "-c", "exit 9"]}}}
    here.create(pod("hookless", container(lifecycle=hook)))
    here.pod_when("hookless", "is restarted", lambda p: status_of(p)["restartCount"] >= 1)
    until(
        "the event is recorded", lambda: here.events("hookless"), holds=lambda events: "FailedPostStartHook" in events
    )
    here.delete("Pod", "hookless")


def until_gone(here: Space, name: str) -> None:
    until(
        f"pod {name} is gone",
        lambda: {each["metadata"]["name"] for each in here.objects("Pod")},
        holds=lambda names: name not in names,
        seconds=60,
    )


def exit_code_of(host: Host, pod: Object) -> str:
    """Return the exit code of the pod's container, as Podman recorded it."""
    exits = [
        event
        for event in containers.podman_events(host)
        if event["Status"] == "died"
        and event["Attributes"].get("io.orchestr8.pod.uid") == pod["metadata"]["uid"]
        and event["Attributes"].get("io.orchestr8.container.name")
    ]
    return str(exits[-1].get("ContainerExitCode", 0))
