"""Chooses the period of each group's continuous backups, so that they stay within each node's budget. Pure.

A node's budget is shared equally among its groups, and what one does not need goes to the others. A large volume
therefore slows only its own application's backups.
"""

from __future__ import annotations

import datetime as dt
import math
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence

from orchestr8.api.storage.backup_status import PERIOD_SECONDS
from orchestr8.master.storage.backups.continuous.groups import Group, WatchedVolume

# The limit is 5 % of a core. The rest pays for the tolerance, and for checking and pruning the repositories.
_BUDGET_SECONDS = 0.035 * PERIOD_SECONDS
_TOLERANCE = 1.2  # a period is not rewritten for every small change of the costs
_PAUSE_BUDGET_SECONDS = 0.01 * PERIOD_SECONDS
_PERIOD_SECONDS_MAX = 12 * 3_600


def choose_periods(groups: Sequence[Group], now: dt.datetime) -> list[int]:
    """Return each group's period in seconds."""
    demands: dict[str, Counter[int]] = defaultdict(Counter)  # in milliseconds per default period, by node and group
    stretches = []
    for index, group in enumerate(groups):
        active = [each for each in group if _is_active(each, now)]
        for each in group:
            cost = each.watch.cost
            seconds = cost.check * each.watch.period_seconds / each.watch.check_seconds
            # A backup reads the versions of the group's unchanged volumes twice.
            seconds += cost.processor if _is_active(each, now) else 2 * cost.check * bool(active)
            demands[each.node][index] += round(1_000 * seconds)
        # One long pause may be due to a busy moment, which must not leave the data unsaved for longer.
        pause = max((min(each.watch.cost.pause, each.watch.cost.earlier_pause) for each in active), default=0.0)
        stretches.append(max(1.0, pause / _PAUSE_BUDGET_SECONDS))
    for wanted in demands.values():
        share = _fair_share(wanted.values(), 1_000 * _BUDGET_SECONDS)
        for index, demand in wanted.items():
            stretches[index] = max(stretches[index], demand / share)
    return [_settle(group, stretch) for group, stretch in zip(groups, stretches, strict=True)]


def _is_active(volume: WatchedVolume, now: dt.datetime) -> bool:
    """A backup is paid for by the period that follows it."""
    is_recent = abs(now - volume.watch.at).total_seconds() < volume.watch.period_seconds
    return is_recent or volume.watch.unsaved_since is not None


def _fair_share(demands: Collection[int], budget: float) -> float:
    """Return the most that any one demand gets."""
    for index, demand in enumerate(sorted(demands)):
        if demand > (share := budget / (len(demands) - index)):
            return share
        budget -= demand
    return math.inf


def _settle(group: Group, stretch: float) -> int:
    stored = max(each.watch.period_seconds for each in group)
    wanted = min(math.ceil(PERIOD_SECONDS * stretch), _PERIOD_SECONDS_MAX)
    return stored if wanted > PERIOD_SECONDS and stored / _TOLERANCE <= wanted <= stored * _TOLERANCE else wanted
