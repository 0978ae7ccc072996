"""List a workload's revisions and build the patch that rolls back to one, as ``kubectl rollout undo`` does. Pure.

A Deployment's revisions are its ReplicaSets. StatefulSets and DaemonSets use ControllerRevisions. This module works on
plain JSON, because the CLI uses it too and does not import the models.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from shlex import quote
from typing import Any

from orchestr8.api.well_known import (
    CHANGE_CAUSE,
    DEPLOYMENT_REVISION,
    HAS_SERVED,
    NON_REVISION_ANNOTATIONS,
    POD_TEMPLATE_HASH,
    REVISION_HISTORY,
)
from orchestr8.errors import Conflict, NotFound

Document = dict[str, Any]
RELEASE_OUTCOME = "orchestr8.io/release-outcome"  # on a ReplicaSet whose release was undone: REVISION:OUTCOME
# On a workload of a Compose project: the last release that changed its pod template, and that release's time in UTC.
RELEASED_BY, RELEASED_AT = "orchestr8.io/release", "orchestr8.io/released-at"
_NUMBER_DIGITS = 19


@dataclass(frozen=True)
class Revision:
    """One revision of a workload. ``is_current`` marks the revision that the workload currently specifies."""

    number: int
    template: Document
    metadata: Document
    is_current: bool

    @property
    def images(self) -> list[str]:
        return [container.get("image", "") for container in self.template["spec"]["containers"]]

    @property
    def numbers(self) -> list[int]:
        """Return all numbers that the revision has had. It gets a new one whenever it is used again."""
        earlier = _annotations(self.metadata).get(REVISION_HISTORY, "").split(",")
        return [*(int(each) for each in earlier if each.isdecimal() and len(each) <= _NUMBER_DIGITS), self.number]

    @property
    def first_use(self) -> tuple[int, str]:
        """Return a key that sorts revisions by age. Only a ReplicaSet records its earlier numbers."""
        is_replica_set = DEPLOYMENT_REVISION in _annotations(self.metadata)
        return (min(self.numbers), "") if is_replica_set else (0, self.metadata.get("creationTimestamp", ""))

    @property
    def change_cause(self) -> str | None:
        return _annotations(self.metadata).get(CHANGE_CAUSE)

    @property
    def has_served(self) -> bool:
        """Only the revisions of applications are marked, and not by release 0.1."""
        return HAS_SERVED in _annotations(self.metadata)

    @property
    def outcome(self) -> str:
        """Return "failed" or "cancelled" if a release undid the revision. Using it again gives it a new number."""
        number, _, outcome = _annotations(self.metadata).get(RELEASE_OUTCOME, "").partition(":")
        return outcome if number == str(self.number) else ""


def revisions_resource(kind: str) -> str:
    return "replicasets" if kind == "Deployment" else "controllerrevisions"


def is_owned_by(document: Document, uid: str) -> bool:
    return any(owner["uid"] == uid for owner in document["metadata"].get("ownerReferences") or ())


def revisions_among(workload: Document, candidates: Iterable[Document]) -> dict[int, Revision]:
    """Return the workload's revisions by number. ``candidates`` are objects of ``revisions_resource``."""
    owned = [each for each in candidates if is_owned_by(each, workload["metadata"]["uid"])]
    if workload["kind"] == "Deployment":
        revisions = [_from_replica_set(workload, each) for each in owned]
    else:
        newest = max((int(each["revision"]) for each in owned), default=0)
        revisions = [_from_controller_revision(each, newest) for each in owned]
    return {revision.number: revision for revision in revisions if revision is not None}


def revision_by_number(name: str, revisions: dict[int, Revision], number: int) -> Revision:
    """Return one revision of the workload ``name``. Raises NotFound."""
    if number not in revisions:
        available = ", ".join(map(str, sorted(revisions))) or "none"
        raise NotFound(f"{name} has no revision {number}; available revisions: {available}")
    return revisions[number]


def check_claims(workload: Document, revision: Revision, is_missing: Callable[[str], bool]) -> None:
    """Raise Conflict if the revision mounts a claim that is gone or being deleted, so that its pods cannot start."""
    generated = {each["metadata"].get("name") for each in workload["spec"].get("volumeClaimTemplates") or ()}
    for volume in revision.template["spec"].get("volumes") or ():
        claim = (volume.get("persistentVolumeClaim") or {}).get("claimName")
        if claim and volume["name"] not in generated and is_missing(claim):
            raise Conflict(
                f"nothing was changed, because revision {revision.number} needs the claim {claim}, which was deleted. "
                f"First bring it back: orchestr8 revert pvc/{quote(claim)} -n {workload['metadata']['namespace']}"
            )


def rollback_patch(workload: Document, revision: Revision) -> tuple[str, Any]:
    """Return the patch type (``json`` or ``strategic``) and the patch.

    A Deployment also gets the revision's annotations back. Otherwise the change cause of the bad revision would
    describe the restored revision.
    """
    if workload["kind"] != "Deployment":
        return "strategic", {"spec": {"template": {**revision.template, "$patch": "replace"}}}
    return "json", [
        {"op": "replace", "path": "/spec/template", "value": revision.template},
        {"op": "add", "path": "/metadata/annotations", "value": _restored_annotations(workload, revision)},
    ]


def rolled_back(workload: Document, revision: Revision) -> Document:
    """Return the workload as ``rollback_patch`` leaves it."""
    result = workload | {"spec": workload["spec"] | {"template": revision.template}}
    if workload["kind"] == "Deployment":
        result["metadata"] = workload["metadata"] | {"annotations": _restored_annotations(workload, revision)}
    return result


def was_rolled_back(revision: Revision, revisions: Iterable[Revision]) -> bool:
    """Return whether the workload has gone from this revision back to an older one, or now runs an older one."""
    revisions = list(revisions)

    def age(one: Revision) -> tuple[tuple[int, str], ...]:
        """A rollback that keeps a later volume makes a new revision, which only its images show to be an old one."""
        return min(each.first_use for each in revisions if each.images == one.images), one.first_use

    older = (each for each in revisions if age(each) < age(revision))
    return any(each.is_current or revision.number + 1 in each.numbers for each in older)


def _restored_annotations(workload: Document, revision: Revision) -> dict[str, str]:
    kept = {name: text for name, text in _annotations(workload["metadata"]).items() if name in NON_REVISION_ANNOTATIONS}
    earlier = _annotations(revision.metadata).items()
    return kept | {name: text for name, text in earlier if name not in NON_REVISION_ANNOTATIONS}


def _from_replica_set(deployment: Document, replica_set: Document) -> Revision | None:
    """Return a ReplicaSet's revision, with the pod-template-hash label removed from its template."""
    number = _annotations(replica_set["metadata"]).get(DEPLOYMENT_REVISION, "")
    if not number.isdecimal() or len(number) > _NUMBER_DIGITS:
        return None
    template = replica_set["spec"]["template"]
    metadata = dict(template.get("metadata") or {})
    metadata["labels"] = {
        key: value for key, value in (metadata.get("labels") or {}).items() if key != POD_TEMPLATE_HASH
    }
    is_current = number == _annotations(deployment["metadata"]).get(DEPLOYMENT_REVISION)
    return Revision(int(number), {**template, "metadata": metadata}, replica_set["metadata"], is_current)


def _from_controller_revision(revision: Document, newest: int) -> Revision | None:
    """Return a ControllerRevision's revision. A reused revision is renumbered, so the highest number is current.

    Its data is not validated and may not contain a template.
    """
    match revision.get("data"):
        case {"spec": {"template": {"spec": {"containers": [*containers]}} as stored}} if all(
            isinstance(each, dict) for each in containers
        ):
            template = {key: value for key, value in stored.items() if key != "$patch"}
            number = int(revision["revision"])
            return Revision(number, template, revision["metadata"], number == newest)
    return None


def _annotations(metadata: Document) -> dict[str, str]:
    return metadata.get("annotations") or {}
