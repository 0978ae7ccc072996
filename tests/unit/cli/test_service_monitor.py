"""Tests of when the deployment of a Compose project gives up on a service."""

from __future__ import annotations

import contextlib
import math
from types import SimpleNamespace

import pytest

from orchestr8.cli.deployment import services
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.compose.objects import labels

RUNNING = {"state": {"running": {}}}
CRASHED = {"state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 3}}}


def monitor_of(status_at, service=None, *, is_new=True):
    """Return a monitor and its clock. ``status_at`` maps the time to the status of the only container."""
    clock = SimpleNamespace(now=0.0, monotonic_seconds=lambda: clock.now)
    clock.sleep = lambda seconds: setattr(clock, "now", clock.now + seconds)

    def pods(kind):
        metadata = {"name": "web-1", "uid": "1", "labels": labels("shop", "web")}
        status = {"containerStatuses": [{"name": "web", **status_at(clock.now)}]}
        pod = {"metadata": metadata, "spec": {"containers": [{"name": "web"}]}, "status": status}
        return [pod] if clock.now or not is_new else []

    objects = SimpleNamespace(of_kinds=pods, cluster=SimpleNamespace(namespace="shop", clock=clock))
    monitor = services.ServiceMonitor(objects, SimpleNamespace(services={"web": service or {}}), {})
    clock.now = 1.0
    return monitor, clock


@pytest.mark.parametrize(
    ("status_at", "fails"),
    [
        (lambda now: RUNNING, False),
        (lambda now: {"state": {"terminated": {"exitCode": 0}}}, False),
        (lambda now: CRASHED if now < 11 else RUNNING | {"restartCount": 1}, False),
        (lambda now: RUNNING if now < 3 else CRASHED, True),
        (lambda now: CRASHED | RUNNING | {"restartCount": int(now)}, True),
    ],
    ids=["runs", "succeeds", "recovers", "crashes", "restarts"],
)
def test_service_must_keep_running_or_succeed(status_at, fails):
    monitor, _ = monitor_of(status_at)
    with pytest.raises(Failure, match="web has failed: it exited with code 3") if fails else contextlib.nullcontext():
        monitor.wait_until_stable(math.inf)


@pytest.mark.parametrize("is_new", [True, False])
def test_only_a_new_pod_is_unhealthy_and_only_after_its_start_period_and_retries(is_new):
    check = {"test": ["CMD", "false"], "interval": 5, "retries": 2, "start_period": 30}
    monitor, clock = monitor_of(lambda now: RUNNING, {"healthcheck": check}, is_new=is_new)
    for seconds in (39, 1):
        monitor.check_health(["web"])
        clock.sleep(seconds)
    with pytest.raises(Failure, match="web is unhealthy") if is_new else contextlib.nullcontext():
        monitor.check_health(["web"])


@pytest.mark.parametrize("recovers", [False, True])
def test_repeated_crashes_end_the_wait_for_a_rollout(recovers):
    monitor, clock = monitor_of(lambda now: CRASHED | RUNNING if recovers and now > 11 else CRASHED)
    for seconds in (14, 1):
        monitor.check_health(["web"])
        clock.sleep(seconds)
    with (
        contextlib.nullcontext() if recovers else pytest.raises(Failure, match="web has failed: it exited with code 3")
    ):
        monitor.check_health(["web"])


@pytest.mark.parametrize(("status", "headline"), [(CRASHED, "web has failed: it exited"), (RUNNING, "1 old replicas")])
def test_a_crash_is_the_headline_of_a_timeout(status, headline):
    monitor, _ = monitor_of(lambda now: status)
    with pytest.raises(Failure, match=f"^{headline}") as raised, monitor.blaming_crashes():
        raise Failure("1 old replicas are pending termination", exit_code=TIMED_OUT)
    assert raised.value.exit_code == TIMED_OUT
