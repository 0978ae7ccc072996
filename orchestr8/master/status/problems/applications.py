"""List the applications that are unhealthy, as their status says (master/applications/health.py). Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from msgspec.structs import replace

from orchestr8.api.application import (
    DEGRADED,
    DOWN,
    HEALTHY,
    KIND,
    PODS_UNAVAILABLE,
    SITE_DOWN,
    SLEEPING,
    STARTING,
    UNHEALTHY_REASONS,
    Application,
)
from orchestr8.master.state.application_members import all_applications
from orchestr8.problems import FAILURE, WARNING, Problem, affected_object
from orchestr8.store.view import View


def with_application_health(view: View, problems: Sequence[Problem]) -> list[Problem]:
    """Add a problem for each unhealthy application, and let no pod of another one count as an outage."""
    by_namespace: dict[str, list[Problem]] = defaultdict(list)
    for each in problems:
        by_namespace[each.subject.namespace].append(each)
    added, serving = [], set()
    for app in all_applications(view):
        if app.status.health in (HEALTHY, SLEEPING, STARTING):
            serving |= workloads_of(app)
        elif (problem := _health_problem(app)) and not _is_listed(
            app, problem, by_namespace[problem.subject.namespace]
        ):
            added.append(problem)
    rated = (replace(e, severity=WARNING, outage=False) if e.pods and e.hurts in serving else e for e in problems)
    return [*rated, *added]


def is_health_problem(problem: Problem) -> bool:
    return problem.subject.kind == KIND.lower() and problem.reason in UNHEALTHY_REASONS


def _health_problem(app: Application) -> Problem | None:
    """A site that was failing before a release stays a problem, because the release may not repair it."""
    status, meta = app.status, app.obj.metadata
    if not (status.remedy and status.message) or meta.deletion_timestamp:
        return None
    hurts = affected_object(KIND, meta.namespace, meta.name)
    problem = Problem(reason=status.reason, cause=status.message, hurts=hurts, remedy=status.remedy, since=status.since)
    is_down = status.health == DOWN or (
        status.health != DEGRADED and not all(e.is_partial for e in status.site_failures)
    )
    return problem.as_outage() if is_down else problem


def _is_listed(app: Application, problem: Problem, others: Sequence[Problem]) -> bool:
    """Return whether a problem of the application's own pods or Ingress already says the same."""
    severe = (each for each in others if problem.severity != FAILURE or each.severity == FAILURE)
    if problem.reason == PODS_UNAVAILABLE:
        return any(each.hurts in workloads_of(app) and each.reason != "NewerImage" for each in severe)
    return problem.reason == SITE_DOWN and any((e.reason, e.remedy) == (SITE_DOWN, problem.remedy) for e in severe)


def workloads_of(app: Application) -> set[str]:
    titles = (each.partition("/") for each in app.status.workloads)
    return {affected_object(kind, app.obj.metadata.namespace, name) for kind, _, name in titles}
