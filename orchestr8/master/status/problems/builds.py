"""Report the builds that wait on a node, and the builds that they wait for. Pure.

Each pod is a problem of its own, so that only users who can read a namespace learn that its build delays others.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from shlex import quote

from orchestr8.api.images.builds import (
    BUILD_BLOCKING,
    BUILD_LABEL,
    BUILD_WAITING,
    NAMESPACE_BUSY,
    NODE_BUSY,
    PREVIEWS_BUSY,
)
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.status import BUILDING
from orchestr8.master.clones.record import find_production
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View


def waiting_builds(view: View, now: dt.datetime) -> Iterator[Problem]:
    pods = (each for each in view.list(Pod) if BUILD_LABEL in each.metadata.labels and not each.has_finished)
    builds = [(each, found) for each in pods if (found := find_condition(each, BUILDING)) is not None]
    for pod, condition in builds:
        namespace, name, node = pod.metadata.namespace, pod.metadata.name, pod.spec.node_name
        hurts = affected_object(pod.kind, namespace, name)
        reasons = (NODE_BUSY, PREVIEWS_BUSY) if find_production(view, namespace) else (NODE_BUSY,)
        delayed = [
            each.last_transition_time or now
            for other, each in builds
            if each.reason in reasons and other.spec.node_name == node and other.metadata.namespace != namespace
        ]
        if condition.status != "True":
            scope = f"-n {namespace}" if condition.reason == NAMESPACE_BUSY else "-A"
            wait, period, advice = (condition.message or "").partition(". ")  # the problem's age follows its cause
            comment = f"lists the builds, if you may read them{period}{advice}"
            yield Problem(
                reason=BUILD_WAITING,
                cause=f"its build on {node} is {wait}",
                hurts=hurts,
                remedy=f"orchestr8 get pods {scope} -l {BUILD_LABEL} -o wide  # {comment}",
                since=condition.last_transition_time,
            )
        elif delayed:
            yield Problem(
                reason=BUILD_BLOCKING,
                cause=f"a build of another namespace waits while this build runs on {node}",
                hurts=hurts,
                remedy=f"orchestr8 delete pod {quote(name)} -n {namespace}  # only if this build hangs",
                since=min(delayed),
            )
