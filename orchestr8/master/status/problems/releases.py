"""Report the applications that a release has stopped, and the sites that an operation has left down. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.application import SITE_DOWN
from orchestr8.api.operation import SiteOutage, operation_command
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from orchestr8.master.operations.failures import failed_releases
from orchestr8.master.state.application_members import all_applications
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View

STOPPED_BY_RELEASE = "StoppedByRelease"


def stopped_applications(view: View, now: dt.datetime, namespace: str | None = None) -> Iterator[Problem]:
    for each in unfinished_requests(view, namespace):
        name = each.stopped_deployment
        deployment = view.get(Deployment, each.namespace, name) if name else None
        if deployment is not None and not deployment.spec.replicas:
            cancel, follow = (operation_command(verb, each.name, each.namespace) for verb in ("cancel", "follow"))
            yield Problem(
                reason=STOPPED_BY_RELEASE,
                cause=f"stopped by {each.name} while its data is migrated",
                hurts=affected_object(deployment.kind, each.namespace, name),
                remedy=f"{cancel}  # or wait for it: {follow}",
            ).as_outage()


def recorded_outages(view: View, namespace: str) -> dict[str, SiteOutage]:
    return {outage.host: outage for each in operations_in(view, namespace) for outage in each.status.outages}


def down_sites(view: View, now: dt.datetime) -> Iterator[Problem]:
    for each in operations_in(view):
        for outage in each.status.outages:
            yield Problem(
                reason=SITE_DOWN,
                cause=f"the site {outage.host} is down: {outage.cause} after operation {each.name}",
                hurts=affected_object("Ingress", each.namespace, outage.ingress),
                remedy=outage.remedy,
                since=outage.since,
                lasting=True,
            ).as_outage()


def failed_updates(view: View, now: dt.datetime) -> Iterator[Problem]:
    if any(operations_in(view)):  # an idle master then never loads that module
        yield from (problem for problem, _ in failed_releases(view))


def unchecked_images(view: View, now: dt.datetime) -> Iterator[Problem]:
    for app in all_applications(view):
        errors = [f"cannot check for a newer {each.name}: {each.error}" for each in app.status.images if each.error]
        if errors and app.updates.every_seconds:
            hurts = affected_object(app.obj.kind, app.obj.metadata.namespace, app.obj.metadata.name)
            remedy = "check the tag, the pull secrets, and `insecure` or `caBundle` in ClusterSettings' spec.registries"
            yield Problem(reason="ImageNotChecked", cause="; ".join(errors), hurts=hurts, remedy=remedy)
