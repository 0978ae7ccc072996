"""Announce the unattended work that will pause unless its owner uses single sign-on again. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.master.access.owners import LOG_IN_AGAIN, Owner
from orchestr8.master.access.updaters import find_updater, updating_applications
from orchestr8.master.notifications.channels import channels
from orchestr8.master.notifications.crash_logs import find_owner
from orchestr8.master.sources.record import all_sources
from orchestr8.problems import Problem, affected_object
from orchestr8.store.view import View

_NOTICE = dt.timedelta(days=14)


def expiring_logins(view: View, now: dt.datetime) -> Iterator[Problem]:
    for owner, hurts, work in _unattended_work(view):
        if owner is not None and (expiry := owner.login_expiry) is not None and now >= expiry - _NOTICE:
            is_over = owner.is_login_expired(now)
            yield Problem(
                reason="LoginExpired" if is_over else "LoginExpiring",
                cause=f"{work} {'stopped' if is_over else 'will stop'} on {expiry:%Y-%m-%d}, because their owner "
                f"{owner.user} has not used single sign-on since {owner.renewed_at:%Y-%m-%d}",
                hurts=hurts,
                remedy=LOG_IN_AGAIN,
                lasting=True,
            )


def _unattended_work(view: View) -> Iterator[tuple[Owner | None, str, str]]:
    for source in (each for each in all_sources(view) if not each.status.error):  # or else SourceFailed reports it
        work = "releases and previews of pushes" if source.application else "syncs from git"
        yield source.owner, affected_object("source", source.namespace, source.name), work
    for app in updating_applications(view):
        hurts = affected_object(app.obj.kind, app.obj.metadata.namespace, app.obj.metadata.name)
        yield find_updater(view, app), hurts, "automatic updates"
    for channel in channels(view):
        yield find_owner(view, channel), channel.hurts, "log lines in alerts"
