"""The Problem type: what is wrong, since when, what it affects, and the command that fixes it. Pure.

`orchestr8 status`, `doctor`, `why`, `apply --wait`, /metrics, notifications and the dashboard all show this type, in
the format of ``Problem.text``.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

Severity = Literal["warning", "failure"]
WARNING: Final = "warning"  # everything works, but is degraded or at risk
FAILURE: Final = "failure"  # an application is down, or a part of the cluster itself does not work
CLUSTER = "cluster"  # the subject of a problem that concerns no single host or object
PROBLEMS_SHOWN = 20  # per reason; the rest are only counted
_REPEATS_SHOWN = 5
_SUMMARY_CHARS = 76  # fits an indented line of an 80-column terminal
_SUMMARY_WORDS_MIN = 4  # a shorter first clause only names the subject, as in "container web: ..."
_CLAUSE_END = re.compile(r"[:;.] |, (?=so |but )| (?=\([^)]{30})|\n")
_NEXT = ". Next: "
_HOUSEKEEPING = ("NewerImage", "ImageNotChecked")  # the application itself works
# A failing pod alternates between these reasons, but it is the same problem throughout.
_SAME_AS = {"ErrImagePull": "ImagePullBackOff", "Error": "CrashLoopBackOff", "OOMKilled": "CrashLoopBackOff"}


class ProblemSubject(msgspec.Struct, frozen=True):
    """The object that a problem affects. ``kind`` is lower case. ``namespace`` is "" for hosts and the cluster."""

    kind: str
    namespace: str
    name: str


class CrashLog(msgspec.Struct, frozen=True):
    """A container log in the namespace of a problem. ``previous`` selects the run before the current one."""

    pod: str
    container: str
    previous: bool


class Problem(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """One problem.

    - ``reason``: a single word, as in Kubernetes.
    - ``cause``: the full description. ``summary`` is its first clause, and ``details`` is the rest.
    - ``hurts``: the affected object, such as ``deployment default/web`` or ``node w1``.
    - ``remedy``: the command or action that fixes it. Remarks follow a ``#``, so that the command can be pasted.
    - ``hosts``: where to run the command, if that matters.
    - ``pods``: the number of affected pods.
    - ``lasting``: the problem will not resolve by itself.
    - ``outage``: the failure is that of an application, not of the cluster.
    - ``log``: the container log that explains a crash. Reading it requires a permission of its own.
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
    outage: bool = False
    log: CrashLog | None = None

    @property
    def summary(self) -> str:
        return _split_cause(self.cause)[0]

    @property
    def details(self) -> str:
        return _split_cause(self.cause)[1]

    @property
    def is_cluster_failure(self) -> bool:
        return self.severity == FAILURE and not self.outage

    def as_outage(self) -> Problem:
        return msgspec.structs.replace(self, severity=FAILURE, outage=True)

    @property
    def subject(self) -> ProblemSubject:
        return subject_of(self.hurts)

    @property
    def id(self) -> str:
        """Return an ID that is the same on every master, and does not depend on the wording of the cause."""
        key = f"{_SAME_AS.get(self.reason, self.reason)} {self.hurts}"
        return hashlib.blake2b(key.encode(errors="replace"), digest_size=6).hexdigest()

    def text(self, now: dt.datetime | None = None) -> str:
        """Return the problem as one line. Its age is included only if ``now`` is given."""
        several = f" ({self.pods} pods)" if self.pods > 1 else ""
        is_named = self.hurts == CLUSTER or self.cause.startswith(f"{self.hurts} ")
        subject = "" if is_named else f"{self.hurts}{several}: "
        where = f", on {' and '.join(self.hosts)}" if self.hosts else ""
        cause = self.cause if self.cause.endswith("...") else self.cause.removesuffix(".")  # it may quote a sentence
        return f"{subject}{cause}{self.age(now) if now else ''}. Next{where}: {self.remedy}"

    def age(self, now: dt.datetime) -> str:
        """Return a suffix such as ``, for 5 m``, or "" if the problem has just started."""
        seconds = int((now - self.since).total_seconds()) if self.since is not None else 0
        if seconds < 10:
            return ""
        for size, unit in ((86_400, "d"), (3600, "h"), (60, "m"), (1, "s")):
            if seconds >= 2 * size or unit == "s":
                return f", for {seconds // size} {unit}"
        raise AssertionError("unreachable: seconds are the last unit")


class RecentStatus(msgspec.Struct, frozen=True):
    """A master's cached status, with its problems by ID and the time ``at`` which it was taken.

    Many readers share it.
    """

    at: dt.datetime
    status: Mapping[str, Any]
    problems: Mapping[str, Problem]


def _split_cause(cause: str) -> tuple[str, str]:
    """Return a one-line summary and the details."""
    if len(cause) <= _SUMMARY_CHARS and "\n" not in cause:
        return cause, ""
    for end in _CLAUSE_END.finditer(cause):
        if len(summary := cause[: end.start()]) > _SUMMARY_CHARS:
            break
        if end[0] == "\n" or (len(summary.split()) >= _SUMMARY_WORDS_MIN and summary.count("(") == summary.count(")")):
            return summary, cause[end.end() :]
    return cause[: _SUMMARY_CHARS - 3].rsplit(" ", 1)[0] + "...", cause


def subject_of(hurts: str) -> ProblemSubject:
    """Parse ``Problem.hurts``, which is the single source of the subject."""
    kind, _, rest = hurts.partition(" ")
    namespace, _, name = rest.partition("/")
    return ProblemSubject(kind, namespace, name) if name and kind != "image" else ProblemSubject(kind, "", rest)


def affected_object(kind: str, namespace: str, name: str) -> str:
    """Return ``Problem.hurts`` for an object. Spaces are stripped so that a user-set kind cannot fake a namespace."""
    return f"{''.join(kind.lower().split())} {namespace}/{name}"


def by_id(problems: Iterable[Problem]) -> dict[str, Problem]:
    """Return the problems by ID, in order. Duplicates of a reason and subject get a numeric suffix."""
    counts = Counter[str]()
    found = {}
    for each in problems:
        counts[id_ := each.id] += 1
        found[id_ if counts[id_] == 1 else f"{id_}-{counts[id_]}"] = each
    return found


def problem_json(id_: str, problem: Problem) -> dict[str, Any]:
    derived = {"subject": msgspec.to_builtins(problem.subject), "summary": problem.summary, "details": problem.details}
    return {"id": id_, **derived, **msgspec.to_builtins(problem)}


def as_message(cause: str, remedy: str) -> str:
    """Return the line with which a node reports one of its problems in a condition."""
    return f"{cause}{_NEXT}{remedy}"


def from_message(line: str) -> tuple[str, str]:
    """Split a line from ``as_message`` into cause and remedy. The remedy is "" if the line has none."""
    cause, _, remedy = line.partition(_NEXT)
    return cause, remedy


def worst_first(problems: Iterable[Problem]) -> list[Problem]:
    """Sort the problems by impact. Those of equal impact keep their order, which puts causes before consequences."""
    return sorted(problems, key=_rank)


def _rank(problem: Problem) -> int:
    if problem.severity != FAILURE:
        return 3 if problem.subject.namespace and problem.reason not in _HOUSEKEEPING else 4
    if problem.hurts == CLUSTER:
        return 0
    return 1 if problem.outage or problem.pods else 2


def merged(measured: Sequence[Problem], known: Sequence[Problem]) -> list[Problem]:
    """Merge two lists. A freshly measured problem replaces a known one, unless that would lower its severity."""
    failures = {each.id for each in known if each.severity == FAILURE}
    measured = [each for each in measured if each.severity == FAILURE or each.id not in failures]
    fresh = {(each.hurts, text) for each in measured for text in (each.reason, each.cause)}
    rest = (each for each in known if not fresh & {(each.hurts, each.reason), (each.hurts, each.cause)})
    return worst_first(dict.fromkeys((*measured, *rest)))


def shown(problems: Iterable[Problem]) -> list[Problem]:
    """Return at most ``PROBLEMS_SHOWN`` problems per reason, plus a summary problem that counts the rest.

    Fewer are shown of those that differ only in their host.
    """
    counts = Counter[str]()
    omitted = Counter[str]()
    repeats = Counter[tuple[str, str]]()
    kept = []
    omitted_failures = set()
    for each in problems:
        repeats[each.cause, each.remedy] += bool(each.hosts)
        if counts[each.reason] < PROBLEMS_SHOWN and repeats[each.cause, each.remedy] <= _REPEATS_SHOWN:
            counts[each.reason] += 1
            kept.append(each)
            continue
        omitted[each.reason] += 1
        if each.severity == FAILURE:
            omitted_failures.add(each.reason)
    return kept + [
        Problem(
            reason=reason,
            cause=f"{count} more problems like these ({reason})",
            hurts=CLUSTER,
            remedy="orchestr8 doctor --all --json",
            severity=FAILURE if reason in omitted_failures else WARNING,
        )
        for reason, count in omitted.items()
    ]


def problem_lines(problems: Iterable[Problem], now: dt.datetime | None = None) -> list[str]:
    return [each.text(now) for each in shown(problems)]
