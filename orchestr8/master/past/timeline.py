"""List an application's releases, changes and restore points, each with the time to which a rewind would go."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.images.names import with_short_digest
from orchestr8.api.operation import CLAIM, REWIND_POINT_PREFIX
from orchestr8.applications.boundary import MEMBER_KINDS
from orchestr8.errors import Orchestr8Error
from orchestr8.limits import REWIND_SECONDS
from orchestr8.manifests import diff
from orchestr8.master.apiserver.fairness.executor import TimeSlice
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.access import Reader
from orchestr8.master.history.entry import HistoryEntry
from orchestr8.master.past.data import ClaimVersions, FoundSnapshot
from orchestr8.master.past.stopping import resumed
from orchestr8.master.past.versions import NamespaceVersion, label_of, read_revisions

_CHANGES_MAX = 200


class RewindTarget(msgspec.Struct, frozen=True):
    """``to`` is the RewindParameters' value that takes a change back, or that restores a point."""

    time: dt.datetime
    type: str
    text: str
    to: str
    author: str = ""


async def read_timeline(api: RequesterApi, name: str) -> list[RewindTarget]:
    """Return what the user may see, newest first."""
    revisions = await read_revisions(api)
    turn = TimeSlice(api.deps.clock.processor_seconds)
    reader = Reader(api.may, api.view, revisions, None)
    latest = NamespaceVersion(api)
    for entry in revisions.in_namespace(api.namespace):
        await turn.pause_if_due()
        if entry.key.kind in MEMBER_KINDS and entry.before and reader.sees(entry):
            latest.json.setdefault(entry.key, entry.before)  # deleted objects count with their last version
    keys, rows = latest.member_keys(name), list[RewindTarget]()
    for entry in revisions.in_namespace(api.namespace):
        await turn.pause_if_due()
        if len(rows) < _CHANGES_MAX and entry.key in keys and reader.sees(entry):
            rows += _change_rows(entry)
    may_list = api.may(Attributes("list", "", "persistentvolumeclaims", namespace=api.namespace))
    for claim in sorted(key.name for key in keys if key.kind == CLAIM and may_list):
        try:
            rows += _snapshot_rows(claim, (await ClaimVersions(api, claim).read()).snapshots)
        except Orchestr8Error as error:
            api.warn(f"cannot list the snapshots of claim {claim}: {error.message}")
    oldest = api.deps.clock.now() - dt.timedelta(seconds=REWIND_SECONDS)
    return sorted(
        (each for each in dict.fromkeys(rows) if each.time > oldest), key=lambda each: each.time, reverse=True
    )


def _change_rows(entry: HistoryEntry) -> Iterator[RewindTarget]:
    before, after = (resumed(msgspec.json.decode(each)) if each else None for each in (entry.before, entry.after))
    kind = "change"
    text = diff.summary(before, after) if before and after else entry.reason.lower()
    if after and entry.key.kind == "Deployment":
        specs = (each["spec"]["template"]["spec"]["containers"] if each else () for each in (before, after))
        old, new = (", ".join(with_short_digest(each.get("image", "")) for each in containers) for containers in specs)
        kind, text = ("release", new) if old != new else (kind, text)
    if text:
        to = entry.time.isoformat(timespec="seconds")
        yield RewindTarget(entry.time, kind, f"{label_of(entry.key)}: {text}", to, entry.author)


def _snapshot_rows(claim: str, snapshots: list[FoundSnapshot]) -> Iterator[RewindTarget]:
    periodic = [each for each in snapshots if each.info.is_periodic]
    for each in snapshots:
        if each.info.id.startswith(REWIND_POINT_PREFIX):
            yield RewindTarget(each.at, "restore point", f"before a rewind: {each.info.id}", each.info.id)
        elif not each.info.is_periodic:
            yield RewindTarget(each.at, "restore point", each.info.id, each.at.isoformat())
        elif each.at == max(other.at for other in periodic):
            yield RewindTarget(
                each.at,
                "restore point",
                f"claim {claim}: the newest of {len(periodic)} periodic snapshots",
                each.at.isoformat(),
            )
