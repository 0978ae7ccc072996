"""Report the volumes of an earlier version, which may not hold their size. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.storage.layout import BTRFS, layout_of
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes
from orchestr8.master.volume_rules.layout_reports import needs_conversion
from orchestr8.problems import Problem
from orchestr8.store.view import View


def layout_warning(view: View, claimed: ClaimedVolume) -> Problem | None:
    if not needs_conversion(view, claimed.volume):
        return None
    risk, remark = "its space is not reserved on the node's btrfs disk", "copies the data while its pods are stopped"
    if layout_of(claimed.volume).fs_type == BTRFS:
        risk = "it can run out of space before its data reaches the claim's size"
        remark += "; snapshots stay with the old copy, in the trash"
    return Problem(
        reason="VolumeLayoutOutdated",
        cause=f"its volume has the layout of an earlier version, so {risk}",
        hurts=claimed.subject,
        remedy=f"orchestr8 volume move {claimed.arguments} --convert --stop-pods  # {remark}",
        lasting=True,
    )


def layout_problems(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield a problem for each claim, because each has its own command."""
    for claimed in claimed_volumes(view).values():
        if (problem := layout_warning(view, claimed)) is not None:
            yield problem
