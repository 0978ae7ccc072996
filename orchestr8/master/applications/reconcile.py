"""Adopt applications, keep their specs and statuses true, and drop those of which nothing is left. Pure.

It writes only Applications, so it can neither restart nor resurrect anything. See design/releases.md.
"""

from __future__ import annotations

import datetime as dt

import msgspec
from msgspec.structs import replace

from orchestr8.api.application import DEFINITION, HEALTHY, RELEASING, SLEEPING, STOPPED, Application
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.operation import SUCCEEDED
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import SOURCE_MARK
from orchestr8.api.workloads.sleep import WAKE_QUEUED
from orchestr8.applications.names import digest
from orchestr8.applications.spec import synchronized, with_options
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.released_versions import with_rollback
from orchestr8.master.controllers import Moment
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.sleep import sleep_reason
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Remove, UpdateStatus
from orchestr8.store.view import View

HELD_FOR_RELEASE = "release"  # in ``status.held_for``
_REVIEW_AFTER = dt.timedelta(seconds=5)


def decide(view: View, key: Key, now: Moment) -> Plan:
    seen = ObservedApplication(view, key.namespace, key.name)
    if (app := find_application(view, key.namespace, key.name)) is None:
        if not (seen.workloads or seen.source) or not is_defined(view) or syntax.label(key.name):
            return NOTHING
        new = Application.new(ObjectMeta(name=key.name, namespace=key.namespace))
        return Plan((Create(reconciled(new, seen, now.wall).obj),))
    if app.obj.metadata.deletion_timestamp:
        leaving = app.with_readiness(now.wall).obj
        return NOTHING if leaving == app.obj else Plan((UpdateStatus(leaving),))
    is_left = seen.workloads or seen.source or seen.unfinished or seen.followers or seen.labelled(Ingress)
    if app.status.version and not is_left and not app.has_new_spec:
        return Plan((Remove(app.obj),))
    result = reconciled(app, seen, now.wall).with_readiness(now.wall)
    changed = with_metadata(result.obj, generation=app.generation)  # the transaction increments it
    # Pods and their events are not watched, because a change of health starts with the status of a workload.
    is_settled = result.status.health in (HEALTHY, SLEEPING, STOPPED, RELEASING) or not seen.workloads
    is_settled &= not any(sleep_reason(each) == WAKE_QUEUED for each in seen.workloads)
    wake_at = seen.at_risk(now.wall).expires_at if is_settled else now.wall + _REVIEW_AFTER
    return Plan(() if changed == app.obj else (UpdateStatus(changed),), wake_at=wake_at)


def is_defined(view: View) -> bool:
    stored = view.stored("CustomResourceDefinition", "", DEFINITION)
    return stored is not None and not stored.obj.metadata.deletion_timestamp


def reconciled(app: Application, seen: ObservedApplication, now: dt.datetime) -> Application:
    """Return the Application with its present status, and with the spec of its objects unless a release decides it."""
    status, live = seen.status(app, now), seen.spec
    if status.last_good_release:
        status = replace(status, last_good_release=with_rollback(status.last_good_release, app, seen))
    if seen.workloads and not seen.unfinished:
        status = replace(status, kept_options="")
    if app.has_new_spec or not (seen.workloads or seen.source):
        return app.with_status(status)
    # A failed edit stays in the spec until the objects change. Otherwise a GitOps tool would repeat it forever.
    objects = digest(msgspec.to_builtins(live))
    if status.held_for == HELD_FOR_RELEASE and status.health != RELEASING:
        has_succeeded = status.current_release is not None and status.current_release.phase == SUCCEEDED
        is_held = not has_succeeded or SOURCE_MARK in app.obj.metadata.annotations
        status = replace(status, held_for=objects if is_held else "")
    if status.held_for in (HELD_FOR_RELEASE, objects):
        return app.with_status(status)
    if seen.branch and (seen.awaits_commit or not seen.workloads):
        live = with_options(live, seen.branch.release)
        if not seen.workloads:  # the commit may be a project, whose variables can end up in Secrets
            live = replace(live, env=app.spec.env)
    elif seen.unfinished and app.obj.metadata.uid:
        return app.with_status(status)
    spec = synchronized(app.spec, live)
    if spec.source.git and not spec.source.compose:  # by this field, clients roll back all services together
        spec = replace(spec, source=replace(spec.source, compose=live.source.compose))
    return app.with_status(replace(status, held_for="")).with_observed_spec(spec)
