"""Describe one thing that is wrong: its cause, since when, whom it hurts, and the command that mends it. Pure.

`orchestr8 status`, `doctor`, `why`, `apply --wait` and /metrics all show this one shape, in the words of ``text``.
"""

from __future__ import annotations

import datetime as dt
from typing import Final, Literal

import msgspec

Severity = Literal["warning", "failure"]
WARNING: Final = "warning"  # all works, but worse than it should, or not for long
FAILURE: Final = "failure"  # a part of the cluster itself does not work


class Problem(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Describes one problem.

    ``reason``: one word, as in Kubernetes. ``cause``: a sentence. ``hurts``: what it affects, such as ``deployment
    default/web`` or ``node w1``. ``remedy``: what to type or do; a remark stands behind ``#``, so that a command can be
    pasted. ``hosts``: where to type it, if that matters. ``pods``: how many it affects. ``lasting``: it does not pass
    by itself, however long one waits.
    """

    reason: str
    cause: str
    hurts: str
    remedy: str
    severity: Severity = WARNING
    hosts: tuple[str, ...] = ()
    since: dt.datetime | None = None
    pods: int = 0
    lasting: bool = False

    def text(self, now: dt.datetime | None = None) -> str:
        """Return the problem in one line; without ``now`` it does not say for how long."""
        several = f" ({self.pods} pods)" if self.pods > 1 else ""
        subject = "" if self.cause.startswith(f"{self.hurts} ") else f"{self.hurts}{several}: "
        where = f", on {' and '.join(self.hosts)}" if self.hosts else ""
        return f"{subject}{self.cause}{self.age(now) if now else ''}. Next{where}: {self.remedy}"

    def age(self, now: dt.datetime) -> str:
        """Return ``, for 5 m``, or "" when it has just begun."""
        seconds = int((now - self.since).total_seconds()) if self.since is not None else 0
        if seconds < 10:
            return ""
        for size, unit in ((86_400, "d"), (3600, "h"), (60, "m"), (1, "s")):
            if seconds >= 2 * size or unit == "s":
                return f", for {seconds // size} {unit}"
        raise AssertionError("unreachable: seconds are the last unit")
