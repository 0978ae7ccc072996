"""Choose the revisions that undo the last release of a Compose project. Pure.

A release stamps each workload whose pod template it changes, and a rollback restores the earlier stamp. Repeating
the rollback therefore goes back by another release. A later `set env` or `set image` is undone first.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import NamedTuple

from orchestr8.api.workloads.revision_list import RELEASED_AT, RELEASED_BY, Document, Revision, was_rolled_back
from orchestr8.errors import Conflict, NotFound

_ALONE = "To roll back one service: orchestr8 rollback deploy/SERVICE -n NAMESPACE"
_SECOND_CHARS = len("2027-03-01T18:00:00")


class ServiceRevisions(NamedTuple):
    workload: Document
    revisions: dict[int, Revision]
    never_served: Collection[int] = ()


class ProjectRollback(NamedTuple):
    """``added`` has the workloads that the release created. They keep running, because a rollback deletes nothing."""

    released_at: str
    targets: dict[str, Revision]
    added: list[str]


def plan_project_rollback(name: str, services: Mapping[str, ServiceRevisions]) -> ProjectRollback:
    """Raises NotFound or Conflict unless every workload of the release can return to its version from before it."""
    last = max((_stamp(each.workload["metadata"]) for each in services.values()), default=("", ""))
    if not any(last):
        raise NotFound(f"app/{name} has no record of which services were released together. {_ALONE}")
    if edit := _undo_last_edit(services, last):
        return edit
    plan = ProjectRollback(last[0], {}, [])
    for key, (workload, revisions, never_served) in services.items():
        if _stamp(workload["metadata"]) != last:
            continue
        newest_first = (revisions[number] for number in sorted(revisions, reverse=True))
        earlier = [each for each in newest_first if not each.outcome and _stamp(each.metadata) < last]
        earlier = [each for each in earlier if not was_rolled_back(each, revisions.values())] or earlier
        # An even older release would not match the other services.
        previous = (each for each in earlier if _stamp(each.metadata) == _stamp(earlier[0].metadata))
        if target := next((each for each in previous if each.number not in never_served), None):
            plan.targets[key] = target
        elif not earlier and any(1 in each.numbers and _stamp(each.metadata) == last for each in revisions.values()):
            plan.added.append(key)
        else:
            reason = "never served" if earlier else "is no longer known"
            raise Conflict(f"nothing was changed, because the previous revision of {key} {reason}. {_ALONE}")
    if not plan.targets:
        raise NotFound(
            f"the last release of app/{name} only created services, which have no earlier revision. {_ALONE}"
        )
    return plan


def _undo_last_edit(services: Mapping[str, ServiceRevisions], release: tuple[str, str]) -> ProjectRollback | None:
    """An edit keeps the stamp. Only images and variables count, so that a restart does not hide a bad release."""
    edits: dict[str, dict[str, Revision]] = defaultdict(dict)
    for key, (_, revisions, never_served) in services.items():
        if (current := next((each for each in revisions.values() if each.is_current), None)) is None:
            continue
        stamp, edited_at = _stamp(current.metadata), current.metadata.get("creationTimestamp", "")
        earlier = [
            each
            for each in revisions.values()
            if _stamp(each.metadata) == stamp and each.first_use < current.first_use
            if not (each.outcome or each.number in never_served or was_rolled_back(each, revisions.values()))
            if _settings(each) != _settings(current)
        ]
        if earlier and (stamp == release or edited_at[:_SECOND_CHARS] > release[0][:_SECOND_CHARS]):
            edits[edited_at][key] = max(earlier, key=lambda each: each.number)
    return ProjectRollback(max(edits), edits[max(edits)], []) if edits else None


def _settings(revision: Revision) -> list[tuple[object, object]]:
    return [(each.get("image"), each.get("env")) for each in revision.template["spec"]["containers"]]


def _stamp(metadata: Document) -> tuple[str, str]:
    annotations = metadata.get("annotations") or {}
    return annotations.get(RELEASED_AT, ""), annotations.get(RELEASED_BY, "")
