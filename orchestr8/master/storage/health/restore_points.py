"""Report the recent restore points that a full volume has lost, for as long as its node's event exists. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.api.storage.volume import RESTORE_POINT_DELETED
from orchestr8.master.state.event_summaries import events_about
from orchestr8.master.storage.health.backups import ClaimedVolume, claimed_volumes, describe_backup
from orchestr8.master.volume_rules.volume_backups import backup_health
from orchestr8.problems import Problem
from orchestr8.store.view import View

_SHOWN = 3


def deleted_restore_points(view: View, now: dt.datetime) -> Iterator[Problem]:
    return filter(None, (restore_point_warning(view, each, now) for each in claimed_volumes(view).values()))


def restore_point_warning(view: View, claimed: ClaimedVolume, now: dt.datetime) -> Problem | None:
    events = [each for each in events_about(view, claimed.volume) if each.reason == RESTORE_POINT_DELETED]
    if not events:
        return None
    messages = ". ".join(sorted(each.message or "" for each in events)[-_SHOWN:])
    backup = describe_backup(backup_health(view, claimed.volume, now), now)
    return Problem(
        reason="RestorePointDeleted",
        cause=f"its volume ran low on space and lost a restore point, so `rollback --with-data` cannot undo that "
        f"change. {messages}. The claim has {backup}",
        hurts=claimed.subject,
        remedy=f"orchestr8 edit pvc {claimed.arguments}  # raise its storage request before the next migration; to "
        f"undo this one, use `orchestr8 volume restore {claimed.arguments} --from BACKUP`",
        since=min((each.first_timestamp for each in events if each.first_timestamp), default=None),
    )
