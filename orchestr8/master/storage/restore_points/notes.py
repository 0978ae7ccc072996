"""The notes on automatic snapshots, and the choice of a snapshot by its note. Pure.

The snapshots of one restore point have the same ID and note. The note holds a fingerprint of the images of each
workload of its scope, so one point can serve every workload of an ``apply``. Revision numbers alone cannot do that job,
because a revision is renumbered when it is used again. Notes up to 0.3.0 lack ``scope`` and ``revisions``, and their
``images`` cover the whole namespace.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import itertools
from collections.abc import Iterable, Sequence

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import PodSpec
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.revision_list import Revision, check_claims, revisions_among
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications.boundary import DATABASE, Boundaries, Ref, Scope
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.rpc.methods.volumes import RESTORES, SCOPE, SnapshotInfo
from orchestr8.store.view import View
from orchestr8.util.clock import order_after

Workload = Deployment | StatefulSet | DaemonSet
WORKLOAD_TYPES: dict[str, type[Workload]] = {
    "deployments": Deployment,
    "statefulsets": StatefulSet,
    "daemonsets": DaemonSet,
}
BEFORE_IMPORT = "import"  # in the note of the point that undoes the import of a dump
SHARING_WINDOW = dt.timedelta(seconds=60)
_MAX_WORKLOADS = 100  # a workload that is not in a note gets its own snapshot
_FINGERPRINT_BYTES = 6
IMAGE_CHARS = 1_000
_REVISIONS_CHARS = 3_000
MIGRATING_IMAGE = "migrating"  # key of the new image whose release command ran after the snapshot


def name_of(workload: Workload) -> str:
    return f"{workload.kind.lower()}/{workload.metadata.name}"


def workloads_in(view: View, namespace: str) -> list[Workload]:
    return [*view.list(Deployment, namespace), *view.list(StatefulSet, namespace), *view.list(DaemonSet, namespace)]


def scope_of(boundaries: Boundaries, workload: Workload) -> Scope:
    kind, name = workload.kind, workload.metadata.name
    return boundaries.owner_of(Ref(kind, name)) or Scope(kind.lower(), name)


def check_claims_exist(view: View, workload: Workload, revision: Revision) -> None:
    """Raise Conflict if the pods of the revision could not start, because one of their claims was deleted."""

    def is_missing(name: str) -> bool:
        claim = view.stored("PersistentVolumeClaim", workload.metadata.namespace, name)
        return claim is None or claim.obj.metadata.deletion_timestamp is not None

    check_claims(codec.to_builtins(workload), revision, is_missing)


def revisions_of(view: View, workload: Workload) -> dict[int, Revision]:
    kind = "ReplicaSet" if isinstance(workload, Deployment) else "ControllerRevision"
    owned = [codec.to_builtins(each) for each in view.owned_by(workload.metadata) if each.kind == kind]
    return revisions_among(codec.to_builtins(workload), owned)


def images_of(spec: PodSpec) -> list[str]:
    return sorted(each.image or "" for each in (*spec.init_containers, *spec.containers))


def fingerprint(workload: Workload, revision: Revision | None = None) -> str:
    """Return ``WORKLOAD:IMAGES``, two short hashes, for the workload's current images or those of a revision."""
    images = images_of(workload.spec.template.spec)
    if revision is not None:
        spec = revision.template["spec"]
        images = sorted(each.get("image", "") for each in (*spec.get("initContainers", ()), *spec["containers"]))
    return f"{_digest(workload.metadata.uid)}:{_digest(' '.join(images))}"


def current_revision(view: View, workload: Workload) -> int:
    """Return the newest revision with the workload's current images, or 0 if the controller has not created it yet."""
    revisions = revisions_of(view, workload).values()
    return max((each.number for each in revisions if fingerprint(workload, each) == fingerprint(workload)), default=0)


def build_note(
    view: View, workload: Workload, now: dt.datetime, held: Iterable[Sequence[SnapshotInfo]]
) -> dict[str, str]:
    """Return the note for a snapshot that is taken before the images of ``workload`` change."""
    order = order_after(now, (order_of(each) for snapshots in held for each in with_notes(snapshots)))
    boundaries = boundaries_in(view, workload.metadata.namespace)
    scope = scope_of(boundaries, workload)
    others = [each for each in workloads_in(view, workload.metadata.namespace) if name_of(each) != name_of(workload)]
    own = [workload, *(each for each in others if _share_points(scope_of(boundaries, each), scope))][:_MAX_WORKLOADS]
    used = {
        Scope(DATABASE, name)
        for each in {scope_of(boundaries, each) for each in own}
        for name in boundaries.of(each).databases
    }
    databases = [each for each in others if scope_of(boundaries, each) in used]
    return {
        SCOPE: str(scope),
        "revisions": _list_revisions(view, [workload, *databases, *own[1:]]),
        "workload": name_of(workload),
        "revision": str(current_revision(view, workload)),
        "time": now.isoformat(),  # the nodes' clocks may differ, so their times cannot order snapshots
        **({"order": order.isoformat()} if order else {}),
        "images": " ".join(fingerprint(each) for each in own),
        "running": " ".join(images_of(workload.spec.template.spec))[:IMAGE_CHARS],  # outlives the revision
    }


def without_neighbours(snapshots: Iterable[SnapshotInfo], scope: Scope) -> list[SnapshotInfo]:
    """Leave out the points that other applications took of a shared volume before their releases.

    The points of a rollback and of a database remain, because the data was replaced after them.
    """

    def is_neighbours(each: SnapshotInfo) -> bool:
        other = recorded_scope(each)
        return not (other is None or other.kind == DATABASE or _share_points(other, scope) or RESTORES in each.note)

    return [each for each in snapshots if not is_neighbours(each)]


def can_share(snapshots: Sequence[Sequence[SnapshotInfo]], workload: Workload, now: dt.datetime) -> bool:
    """Return whether every volume was just snapshotted for another workload, while this one had its current images.

    A second snapshot could contain the other workload's migration, and enough of them would push out the first one.
    Another application's point never qualifies, because its note lacks this workload.
    """
    newest = [max(with_notes(each), key=order_of, default=None) for each in snapshots]
    first = newest[0] if newest else None
    return (
        first is not None
        and all(each is not None and each.id == first.id for each in newest)
        and RESTORES not in first.note  # a rollback has replaced the data since then
        and first.note["workload"] != name_of(workload)
        and fingerprint(workload) in fingerprints_in(first)
        and dt.timedelta() <= now - taken_at(first) <= SHARING_WINDOW
    )


def choose_snapshot(snapshots: Iterable[SnapshotInfo], workload: Workload, wanted: str) -> SnapshotInfo | None:
    """Return the last snapshot from the time when the workload had the fingerprint ``wanted``."""
    matches = [each for each in with_notes(snapshots) if wanted in fingerprints_in(each)]
    if not matches:
        return None
    newest = max(matches, key=order_of)
    # If two workloads changed concurrently, only a workload's own snapshot is certain to precede its new pods.
    own = [
        each
        for each in matches
        if each.note["workload"] == name_of(workload) and abs(taken_at(newest) - taken_at(each)) <= SHARING_WINDOW
    ]
    return max(own, key=order_of, default=newest)


def changed_since(snapshot: SnapshotInfo, workloads: Iterable[Workload]) -> list[str]:
    """Return the names of the workloads that had other images when the snapshot was taken."""
    recorded = {each.partition(":")[0]: each for each in fingerprints_in(snapshot)}
    current = {name_of(each): fingerprint(each) for each in workloads}
    return [name for name, each in current.items() if recorded.get(each.partition(":")[0], each) != each]


def fingerprints_in(snapshot: SnapshotInfo) -> list[str]:
    """Return the fingerprints of the scope's workloads. The first is of the workload that caused the snapshot."""
    return snapshot.note["images"].split()


def recorded_fingerprint(snapshot: SnapshotInfo, workload: Workload) -> str:
    """Return the workload's fingerprint at the time of the snapshot, or "" if it did not exist yet."""
    prefix = f"{_digest(workload.metadata.uid)}:"
    return next((each for each in fingerprints_in(snapshot) if each.startswith(prefix)), "")


def recorded_scope(snapshot: SnapshotInfo) -> Scope | None:
    kind, _, name = snapshot.note.get(SCOPE, "").partition("/")
    return Scope(kind, name) if name else None


def taken_at(snapshot: SnapshotInfo) -> dt.datetime:
    return dt.datetime.fromisoformat(snapshot.note["time"])


def order_of(snapshot: SnapshotInfo) -> dt.datetime:
    """Return the key that sorts snapshots in the order in which they were taken, even if the clock was set back."""
    return dt.datetime.fromisoformat(snapshot.note.get("order") or snapshot.note["time"])


def with_notes(snapshots: Iterable[SnapshotInfo]) -> list[SnapshotInfo]:
    return [each for each in snapshots if all(map(each.note.get, ("workload", "time", "images")))]


def _share_points(one: Scope, other: Scope) -> bool:
    return one == other or (one.is_plain and other.is_plain)


def _list_revisions(view: View, workloads: Sequence[Workload]) -> str:
    """Return as many whole entries as fit, such as ``deployment/web=3 deployment/db=1``."""
    entries = [f"{name_of(each)}={current_revision(view, each)}" for each in workloads[:_MAX_WORKLOADS]]
    ends = itertools.accumulate(len(each) + 1 for each in entries)
    return " ".join(each for each, end in zip(entries, ends, strict=True) if end <= _REVISIONS_CHARS)


def _digest(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=_FINGERPRINT_BYTES).hexdigest()
