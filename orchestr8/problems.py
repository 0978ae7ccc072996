"""Describe one thing that is wrong: its cause, since when, whom it hurts, and the command that mends it. Pure.

`orchestr8 status`, `doctor`, `why`, `apply --wait`, /metrics, notifications and the dashboard all show this one shape,
in the words of ``text``.
"""

from __future__ import annotations

import datetime as dt
import hashlib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

Severity = Literal["warning", "failure"]
WARNING: Final = "warning"  # all works, but worse than it should, or not for long
FAILURE: Final = "failure"  # a part of the cluster itself does not work
CLUSTER = "cluster"  # what a problem hurts that is no single host's or object's
PROBLEMS_SHOWN = 20  # of one reason; the rest is only counted
_NEXT = ". Next: "
# A pod that fails goes back and forth between these reasons, and it is the same problem all the while.
_SAME_AS = {"ErrImagePull": "ImagePullBackOff", "Error": "CrashLoopBackOff", "OOMKilled": "CrashLoopBackOff"}


class ProblemSubject(msgspec.Struct, frozen=True):
    """Names what a problem hurts. ``kind`` is in lower case; ``namespace`` is "" for hosts and the cluster."""

    kind: str
    namespace: str
    name: str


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

    @property
    def subject(self) -> ProblemSubject:
        return subject_of(self.hurts)

    @property
    def id(self) -> str:
        """Return a name that is the same on every master, however the words and counts of the cause change."""
        key = f"{_SAME_AS.get(self.reason, self.reason)} {self.hurts}"
        return hashlib.blake2b(key.encode(errors="replace"), digest_size=6).hexdigest()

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


class RecentStatus(msgspec.Struct, frozen=True):
    """Holds a master's status as it was ``at`` a moment ago, and its problems by their ids. Many readers share it."""

    at: dt.datetime
    status: Mapping[str, Any]
    problems: Mapping[str, Problem]


def subject_of(hurts: str) -> ProblemSubject:
    """Return ``Problem.hurts`` in its parts. Hosts of older versions send nothing else, so it is the one source."""
    kind, _, rest = hurts.partition(" ")
    namespace, _, name = rest.partition("/")
    return ProblemSubject(kind, namespace, name) if name and kind != "image" else ProblemSubject(kind, "", rest)


def hurts_of(kind: str, namespace: str, name: str) -> str:
    """Return ``Problem.hurts`` for an object. An owner's kind is any text of a user's, and must name no namespace."""
    return f"{''.join(kind.lower().split())} {namespace}/{name}"


def by_id(problems: Iterable[Problem]) -> dict[str, Problem]:
    """Return the problems in their order. Further ones with the same reason and subject get a number behind the id."""
    counts = Counter[str]()
    found = {}
    for each in problems:
        counts[id_ := each.id] += 1
        found[id_ if counts[id_] == 1 else f"{id_}-{counts[id_]}"] = each
    return found


def problem_json(id_: str, problem: Problem) -> dict[str, Any]:
    return {"id": id_, "subject": msgspec.to_builtins(problem.subject), **msgspec.to_builtins(problem)}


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
