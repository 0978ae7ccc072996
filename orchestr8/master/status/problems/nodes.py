"""Detect node problems from the conditions that workers and the node controller report. Pure."""

from __future__ import annotations

import datetime as dt
import math
from collections import Counter
from collections.abc import Iterator
from shlex import quote

import msgspec

from orchestr8.api.cluster.network_settings import HOST_FITS_PODS
from orchestr8.api.cluster.node import AWAITS_HOST, Node, NodeCondition
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DISK_FILLING_CONDITION, DRIVER_PROBLEM_CONDITION, READ_ONLY_VOLUME_CONDITION
from orchestr8.doctor.host_checks import podman_unresponsive
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.node.failure_detector import FailureDetector, HeartbeatTimes
from orchestr8.master.controllers.node.leases import with_leases
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.node_absence import is_silent
from orchestr8.master.status.problems.pod_remedies import driver_remedy
from orchestr8.master.status.problems.sites import site_problems
from orchestr8.problems import FAILURE, WARNING, Problem, Severity, from_message
from orchestr8.store.view import View

_LOW_LIMIT_CAUSE = "too low for a node's pods"  # identifies LowLimit on a line that has no reason of its own
_HARMLESS = ("LowLimit",)  # a node reports its most severe reason; this one alone does not stop pods


def node_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    nodes = view.list(Node)
    settings = cluster_settings.cluster_settings(view)
    encrypted = bool(settings.status.network.encrypted)
    if unready := [node for node in nodes if not node.is_ready]:
        pods = Counter(pod.spec.node_name for pod in view.list(Pod) if not pod.has_finished)
        yield from (msgspec.structs.replace(_not_ready(node), pods=pods[node.metadata.name]) for node in unready)
    for node in nodes:
        if is_silent(node):
            continue
        yield from _slow_runtime(node)
        yield from _read_only_volumes(node)
        yield from _under_pressure(node)
        yield from _driver_problems(node)
        yield from _network_problems(node, encrypted)
    yield from site_problems(settings, nodes)


def stalled_nodes(view: View, heartbeats: HeartbeatTimes, now: Moment) -> Iterator[Problem]:
    """Yield the nodes that are still Ready although their short lease has expired."""
    detector = with_leases(FailureDetector(heartbeats, -math.inf), view)
    for node in view.list(Node):
        if node.is_ready and detector.is_silent(name := node.metadata.name, now):
            yield Problem(
                reason="NodeStalled",
                cause=f"node {name} has stopped sending heartbeats: its host is overloaded, or its worker is not "
                f"running. Its pods keep their traffic for up to {detector.busy_lease:.0f} s",
                hurts=f"node {name}",
                remedy="systemctl status orchestr8-worker  # if it is running, `top` shows what overloads the host",
                hosts=(name,),
                since=now.wall - dt.timedelta(seconds=detector.silent_seconds(name, now)),
            )


def _not_ready(node: Node) -> Problem:
    name, ready, runtime = node.metadata.name, find_condition(node, "Ready"), find_condition(node, "RuntimeReady")
    since = ready.last_transition_time if ready is not None else node.metadata.creation_timestamp
    is_reporting = ready is not None and ready.status == "False"
    if is_reporting and runtime is not None and runtime.status == "False":
        podman_error = (runtime.message or "").partition(": ")[2]
        return msgspec.structs.replace(podman_unresponsive(name, podman_error, of_systemd=True), since=since)
    if AWAITS_HOST in node.metadata.annotations:
        return Problem(
            reason="NodeNotReady",
            cause=f"node {name} is not ready: it has not connected since the cluster was restored",
            hurts=f"node {name}",
            remedy=f"orchestr8 token create --name {quote(name)}  # if its disk was lost, run the printed command "
            "there; if it has its data, start its worker; if it will not return: "
            f"orchestr8 node remove {quote(name)} --force",
            severity=FAILURE,
            since=since,
        )
    why = ready.message if is_reporting and ready is not None and ready.message else "its worker is not responding"
    return Problem(
        reason="NodeNotReady",
        cause=f"node {name} is not ready: {why}",
        hurts=f"node {name}",
        remedy="orchestr8 doctor" if is_reporting else f"if {name} is powered on, run there: orchestr8 doctor",
        severity=FAILURE,
        hosts=(name,) if is_reporting else (),
        since=since,
    )


def _slow_runtime(node: Node) -> Iterator[Problem]:
    name, runtime = node.metadata.name, find_condition(node, "RuntimeReady")
    if node.is_ready and runtime is not None and runtime.reason == "PodmanSlow":
        yield Problem(
            reason="RuntimeSlow",
            cause=f"node {name} keeps its running pods but accepts no new ones: {runtime.message}",
            hurts=f"node {name}",
            remedy="top  # shows whether the host is overloaded",
            hosts=(name,),
            since=runtime.last_transition_time,
        )


def _read_only_volumes(node: Node) -> Iterator[Problem]:
    name, condition = node.metadata.name, find_condition(node, READ_ONLY_VOLUME_CONDITION)
    if condition is not None:
        yield Problem(
            reason="VolumeReadOnly",
            cause=f"{condition.message}. The node mounts it again as soon as it can",
            hurts=f"node {name}",
            remedy="df -h  # then free some space; if there is enough, `dmesg` shows the error",
            severity=FAILURE,
            hosts=(name,),
            since=condition.last_transition_time,
        )


def _under_pressure(node: Node) -> Iterator[Problem]:
    name = node.metadata.name
    active = {each.type: each for each in node.status.conditions if each.status == "True"}
    if (filling := active.get(DISK_FILLING_CONDITION)) is not None:
        usage, remedy = from_message(filling.message or "")
        pressure = active.pop("DiskPressure", None)
        state = "is under pressure (DiskPressure) and accepts no new pods" if pressure else "is low on disk space"
        yield Problem(
            reason="DiskPressure" if pressure else "DiskFilling",
            cause=f"node {name} {state}: {usage}",
            hurts=f"node {name}",
            remedy=remedy,
            hosts=() if remedy.startswith("orchestr8") else (name,),
            since=(pressure or filling).last_transition_time,
        )
    for each in active.values():
        if "Pressure" in each.type:
            yield Problem(
                reason=each.type,
                cause=f"node {name} is under pressure ({each.type}) and accepts no new pods",
                hurts=f"node {name}",
                remedy=f"orchestr8 describe node {quote(name)}",
                since=each.last_transition_time,
            )


def _driver_problems(node: Node) -> Iterator[Problem]:
    name, condition = node.metadata.name, find_condition(node, DRIVER_PROBLEM_CONDITION)
    if condition is not None:
        lines = (condition.message or "").split("\n")
        yield Problem(
            reason="DriverFailing",
            cause="; ".join(lines),
            hurts=f"node {name}",
            remedy=driver_remedy(name, lines[0]),
            since=condition.last_transition_time,
        )


def _network_problems(node: Node, encrypted: bool) -> Iterator[Problem]:
    for each in node.status.conditions:
        if (each.type, each.status) in (("NetworkUnavailable", "True"), ("PathMTUVerified", "False")):
            yield from _condition_problems(node, each, FAILURE)
        elif (each.type, each.status) == (HOST_FITS_PODS, "False"):
            yield from _condition_problems(node, each, WARNING if each.reason in _HARMLESS else FAILURE)
        elif each.type == "TrafficEncrypted" and encrypted and each.status != "True":
            yield from _condition_problems(node, each, WARNING)


def _condition_problems(node: Node, condition: NodeCondition, severity: Severity) -> Iterator[Problem]:
    """Yield a problem for each line of the condition's message. The condition's reason describes the first line."""
    name = node.metadata.name
    for number, line in enumerate((condition.message or "").splitlines()):
        cause, remedy = from_message(line)
        yield Problem(
            reason=(condition.reason or condition.type) if number == 0 else "HostHindersPods",
            cause=cause,
            hurts=f"node {name}",
            remedy=remedy or f"orchestr8 describe node {quote(name)}",
            severity=WARNING if cause.endswith(_LOW_LIMIT_CAUSE) else severity,
            hosts=(name,) if remedy and condition.type == HOST_FITS_PODS else (),
            since=condition.last_transition_time,
        )
