"""Choose the revisions that undo the last release of a Compose project. Pure.

A release stamps each workload whose pod template it changes, and a rollback restores the earlier stamp. Repeating
the rollback therefore goes back by another release.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from orchestr8.api.workloads.revision_list import RELEASED_AT, RELEASED_BY, Document, Revision, was_rolled_back
from orchestr8.errors import Conflict, NotFound

_ALONE = "To roll back one service: orchestr8 rollback deploy/SERVICE -n NAMESPACE"


class ServiceRevisions(NamedTuple):
    workload: Document
    revisions: dict[int, Revision]
    never_served: Collection[int] = ()


class ProjectRollback(NamedTuple):
    """``added`` has the workloads that the release created. They keep running, because a rollback deletes nothing."""

    released_at: str
    release: str
    targets: dict[str, Revision]
    added: list[str]


def plan_project_rollback(name: str, services: Mapping[str, ServiceRevisions]) -> ProjectRollback:
    """Raises NotFound or Conflict unless every workload of the release can return to its version from before it."""
    last = max((_stamp(each.workload["metadata"]) for each in services.values()), default=("", ""))
    if not any(last):
        raise NotFound(f"app/{name} has no record of which services were released together. {_ALONE}")
    plan = ProjectRollback(*last, {}, [])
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


def _stamp(metadata: Document) -> tuple[str, str]:
    annotations = metadata.get("annotations") or {}
    return annotations.get(RELEASED_AT, ""), annotations.get(RELEASED_BY, "")
