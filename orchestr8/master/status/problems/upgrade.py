"""Detect an upgrade that is paused or has stopped. Pure."""

from __future__ import annotations

import datetime as dt

from orchestr8.master.upgrade import record
from orchestr8.problems import CLUSTER, Problem
from orchestr8.store.view import View


def upgrade_problems(view: View, now: dt.datetime) -> list[Problem]:
    upgrade, _ = record.read(view)
    if upgrade is None or upgrade.state not in (record.PAUSED, record.STOPPED):
        return []
    what = f"the {'rollback' if upgrade.rollback else 'upgrade'} to {upgrade.version}"
    cause = f"{what} is paused" if upgrade.state == record.PAUSED else f"{what} has stopped: {upgrade.message}"
    remedy = "orchestr8 upgrade --resume" + ("" if upgrade.rollback else "  # or --rollback")
    return [Problem(reason=f"Upgrade{upgrade.state}", cause=cause, hurts=CLUSTER, remedy=remedy, lasting=True)]
