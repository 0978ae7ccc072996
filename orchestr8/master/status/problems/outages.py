"""Decide whether a problem takes an application down or only degrades it. Pure."""

from __future__ import annotations

import datetime as dt
import functools
from collections.abc import Iterable

from orchestr8.api.pods.pod import Pod
from orchestr8.master.status.problems.owners import top_owner
from orchestr8.master.status.problems.pods import problem_of
from orchestr8.problems import Problem
from orchestr8.store.view import View

_BATCH_KINDS = ("job", "cronjob")  # they serve no requests, and retry by themselves


def is_working(pod: Pod, now: dt.datetime) -> bool:
    """A crashing container without a readiness probe is Ready for a moment after each restart."""
    return pod.is_ready and problem_of(pod, (), now) is None


def mark_outages(view: View, problems: Iterable[Problem], now: dt.datetime) -> list[Problem]:
    """Return the problems of workloads, raised to failures where the workload has no working pod."""

    @functools.cache
    def working(namespace: str) -> set[str]:
        pods = (pod for pod in view.list(Pod, namespace) if is_working(pod, now))
        one_per_owner = {next(iter(pod.metadata.owner_references), pod.metadata).uid: pod for pod in pods}
        return {top_owner(view, pod) for pod in one_per_owner.values()}

    return [
        each if each.subject.kind in _BATCH_KINDS or each.hurts in working(each.subject.namespace) else each.as_outage()
        for each in problems
    ]
