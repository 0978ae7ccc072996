"""Describe one thing that is wrong: its cause, since when, whom it hurts, and the command that mends it. Pure.

`orchestr8 status`, `doctor`, `why`, `apply --wait` and /metrics all show this one shape, in the words of ``text``.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, Literal

import msgspec

Severity = Literal["warning", "failure"]
WARNING: Final = "warning"  # all works, but worse than it should, or not for long
FAILURE: Final = "failure"  # a part of the cluster itself does not work
CLUSTER = "cluster"  # what a problem hurts that is no single host's or object's
PROBLEMS_SHOWN = 20  # of one reason; the rest is only counted
_NEXT = ". Next: "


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
        is_named = self.hurts == CLUSTER or self.cause.startswith(f"{self.hurts} ")
        subject = "" if is_named else f"{self.hurts}{several}: "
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


def as_message(cause: str, remedy: str) -> str:
    """Return the line in which a node reports a problem of its own in a condition."""
    return f"{cause}{_NEXT}{remedy}"


def from_message(line: str) -> tuple[str, str]:
    """Return cause and remedy of such a line. The remedy is "" if it has none apart, as with older nodes."""
    cause, _, remedy = line.partition(_NEXT)
    return cause, remedy


def worst_first(problems: Iterable[Problem]) -> list[Problem]:
    """Return the failures, then the warnings, each in the order given."""
    return sorted(problems, key=lambda problem: problem.severity != FAILURE)


def merged(measured: Sequence[Problem], known: Iterable[Problem]) -> list[Problem]:
    """Return both as one list. What was just measured takes the place of what was known of the same thing."""
    fresh = {(each.hurts, words) for each in measured for words in (each.reason, each.cause)}
    rest = (each for each in known if not fresh & {(each.hurts, each.reason), (each.hurts, each.cause)})
    return worst_first(dict.fromkeys((*measured, *rest)))


def shown(problems: Iterable[Problem]) -> list[Problem]:
    """Return at most ``PROBLEMS_SHOWN`` of each reason, and for the rest one that counts them."""
    counts = Counter[str]()
    kept = []
    for each in problems:
        counts[each.reason] += 1
        if counts[each.reason] <= PROBLEMS_SHOWN:
            kept.append(each)
    return kept + [
        Problem(
            reason=reason,
            cause=f"{count - PROBLEMS_SHOWN} more problems like these ({reason})",
            hurts=CLUSTER,
            remedy="orchestr8 doctor --json",
        )
        for reason, count in counts.items()
        if count > PROBLEMS_SHOWN
    ]


def problem_lines(problems: Iterable[Problem], now: dt.datetime | None = None) -> list[str]:
    return [each.text(now) for each in shown(problems)]


def problem_metrics(problems: Sequence[Problem]) -> str:
    """Return the problems in Prometheus' text format."""
    series = Counter((each.reason, each.severity, each.hurts) for each in shown(problems))
    lines = [
        "# HELP orchestr8_problems Problems that orchestr8 status lists.",
        "# TYPE orchestr8_problems gauge",
        *(
            f'orchestr8_problems{{severity="{severity}"}} {sum(each.severity == severity for each in problems)}'
            for severity in (FAILURE, WARNING)
        ),
        "# HELP orchestr8_problem Problems by their reason and by what they hurt.",
        "# TYPE orchestr8_problem gauge",
        *(
            f'orchestr8_problem{{reason="{_label(reason)}",severity="{severity}",hurts="{_label(hurts)}"}} {count}'
            for (reason, severity, hurts), count in series.items()
        ),
    ]
    return "\n".join(lines) + "\n"


def _label(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
