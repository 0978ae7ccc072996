"""The restore points of a workload, and the choice of the default one. Pure.

A restore point is an automatic snapshot together with the images that the workload ran when it was taken. Everything
here is derived from the notes of the snapshots (notes.py) and from the workload's revisions.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from shlex import quote

from orchestr8.api.workloads.revision_list import Revision
from orchestr8.applications.boundary import Scope
from orchestr8.applications.version_names import revision_version, version_name, workload_version
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.storage.restore_points import notes
from orchestr8.master.storage.restore_points.notes import Workload
from orchestr8.rpc.methods.volumes import SnapshotInfo
from orchestr8.util.clock import to_seconds

_RELEASE_DURATION_MAX = dt.timedelta(hours=1)  # a release command may run between a snapshot and its revision
_OTHER_CHOICES = "omit --with-data, or restore a backup (orchestr8 volume restore --help)"


@dataclass(frozen=True)
class RestorePoint:
    """``change`` is what followed the snapshot. ``revision`` is None if no revision has these images any more."""

    snapshot: SnapshotInfo
    fingerprint: str
    revision: Revision | None
    images: Sequence[str]
    change: str

    @property
    def id(self) -> str:
        return self.snapshot.id


class RestorePoints:
    """The restore points of one workload, oldest first. ``others`` are the other workloads of its namespace."""

    def __init__(
        self,
        workload: Workload,
        revisions: Mapping[int, Revision],
        snapshots: Iterable[SnapshotInfo],
        others: Iterable[Workload] = (),
        scope: Scope | None = None,
    ) -> None:
        self.workload, self.revisions, self._scope = workload, revisions, scope
        self._name = notes.name_of(workload)
        self._current = notes.fingerprint(workload)
        self._all_current = {self._current, *map(notes.fingerprint, others)}
        self._revisions = {number: (notes.fingerprint(workload, each), each) for number, each in revisions.items()}
        self._snapshots = sorted({each.id: each for each in notes.with_notes(snapshots)}.values(), key=notes.order_of)
        own = [(each, found) for each in self._snapshots if (found := notes.recorded_fingerprint(each, workload))]
        following = [*(found for _, found in own[1:]), self._current]
        self.points = [self._point(*each, after) for each, after in zip(own, following, strict=False)]

    @property
    def list_command(self) -> str:
        return f"orchestr8 rollout history {quote(self._name)} -n {self.workload.metadata.namespace}"

    def find(self, point_id: str) -> RestorePoint | None:
        return next((each for each in self.points if each.id == point_id), None)

    def revision_at(self, point_id: str) -> Revision | None:
        """Return None if the workload did not exist yet. Raises NotFound if its revision has been removed."""
        if (point := self.find(point_id)) is not None and point.revision is None:
            raise NotFound(
                f"the revision of {point.id} has been removed (spec.revisionHistoryLimit): first set the images of "
                f"{self._name} to {', '.join(point.images) or 'those of that time'}, and then run the command again "
                f"with --to-point {point.id}"
            )
        return point.revision if point else None

    def by_id(self, point_id: str) -> RestorePoint:
        if (point := self.find(point_id)) is None:
            raise NotFound(f'{self._name} has no restore point "{point_id[:80]}": see `{self.list_command}`')
        return point

    def of_revision(self, number: int) -> RestorePoint:
        """Return the default point if it has the revision's images, and else the last point that has them."""
        if number not in self._revisions:
            # A revision is renumbered when it is used again, but its snapshots still have the old number.
            renumbered = [each for each in self.points if self._noted_revision(each.snapshot) == number]
            if not renumbered:
                raise NotFound(f"{self._name} has no revision {number}: see `{self.list_command}`")
            return renumbered[-1]
        wanted, default = self._revisions[number][0], self.find_default()
        if wanted == self._current and self._lineage()[1]:
            return self.default()  # raises, because the command may be meant to repeat that rollback or to undo it
        point = default if default and default.fingerprint == wanted else self._last_with(self.points, wanted)
        if point is None:
            raise NotFound(
                f"there is no snapshot from the time when {self._name} ran revision {number}: none was taken, or "
                f"it was deleted to make room. Choose another from `{self.list_command}`, {_OTHER_CHOICES}"
            )
        return point

    def find_default(self) -> RestorePoint | None:
        try:
            return self.default()
        except (Conflict, NotFound):
            return None

    def default(self) -> RestorePoint:
        """Return the point from before the bad image first ran. Raises NotFound or Conflict.

        The last change was either to the bad image or, in a plain rollback, away from it. In both cases the bad image
        is the newer one of the two. After a rollback with data there is no default, so that repeating the command
        neither returns to the bad image nor discards another release's writes.
        """
        lineage, restored = self._lineage()
        choose = f"with --to-point from `{self.list_command}`"
        if restored:
            raise Conflict(
                f"the last change of {self._name} was a rollback with data, so nothing was changed. To "
                f"undo or repeat it, or to go further back, choose a restore point {choose}"
            )
        if lineage and lineage[-1].fingerprint == self._current and self._migrating_image(lineage[-1].snapshot):
            # The bad image ran only its release command, so it has no revision.
            return self._before_first_command(lineage, lineage[-1], {self._migrating_image(lineage[-1].snapshot)})
        others = [number for number, (found, _) in self._revisions.items() if found != self._current]
        if not others:
            raise NotFound(f"{self._name} has no earlier revision with a different image")
        good, bad = self._oldest_first(self._revisions[max(others)][0], self._current)
        end = next((index for index, each in enumerate(lineage) if each.fingerprint == bad), len(lineage))
        point = self._last_with(lineage[:end], good)
        if point is None:
            other = f"choose another restore point {choose}, " if self.points else ""
            raise NotFound(
                f"there is no snapshot from before {self._name} first ran {self._describe_images(bad)}: none was "
                f"taken, or it was deleted to make room. Nothing was changed: {other}{_OTHER_CHOICES}"
            )
        revision = self._newest_revision(bad)
        images = notes.images_of(self.workload.spec.template.spec) if revision is None else revision.images
        return self._before_first_command(lineage, point, set(images))

    def _before_first_command(
        self, lineage: Sequence[RestorePoint], point: RestorePoint, bad_images: set[str]
    ) -> RestorePoint:
        """Return ``point``, or an earlier one if a bad image had already run its release command by then."""
        earlier = (each for each in lineage[: lineage.index(point)] if each.fingerprint == point.fingerprint)
        return next((each for each in earlier if self._migrating_image(each.snapshot) in bad_images - {""}), point)

    def _lineage(self) -> tuple[list[RestorePoint], str]:
        """Return the points that the present data descends from. A rollback with data cuts off the ones that it undid.

        Also return the point that the workload was rolled back to, if its images have not changed since.
        """
        points = {each.id: each for each in self.points}
        lineage_at: dict[str, list[RestorePoint]] = {}
        lineage: list[RestorePoint] = []
        restored, images_since = "", {self._current}
        for index, snapshot in enumerate(self._snapshots):
            if (point := points.get(snapshot.id)) is not None:
                lineage = [*lineage, point]
                images_since.add(point.fingerprint)
            lineage_at[snapshot.id] = lineage
            if (target := snapshot.note.get("restores")) and self._took_effect(index, target):
                lineage = lineage_at.get(target, [])
                restored = target if self._is_of_own_scope(snapshot) else ""
                images_since = {points[target].fingerprint} if target in points else set()
        return lineage, restored if images_since <= {self._current} else ""

    def _took_effect(self, index: int, target_id: str) -> bool:
        """Return whether the rollback that took this snapshot restored its workload's images. It may have failed."""
        target = next((each for each in self._snapshots if each.id == target_id), None)
        if target is None:
            return True
        outgoing, later = notes.fingerprints_in(self._snapshots[index])[0], self._snapshots[index + 1 :]
        afterwards = notes.fingerprints_in(later[0]) if later else self._all_current
        return outgoing not in afterwards or outgoing in notes.fingerprints_in(target)

    def _creation_order(self, revision: Revision) -> dt.datetime:
        """Return the creation time or, if the clock had been set back, the order of the snapshot that preceded it."""
        created = dt.datetime.fromisoformat(revision.metadata["creationTimestamp"])
        preceding = (
            to_seconds(notes.order_of(each))
            for each in self._snapshots
            if dt.timedelta() <= created - to_seconds(notes.taken_at(each)) <= _RELEASE_DURATION_MAX
        )
        return max([created, *preceding])

    def _oldest_first(self, *fingerprints: str) -> list[str]:
        """Sort images by their first use. A revision keeps its creation time when it is renumbered."""

        def first_use(fingerprint: str) -> tuple[float, int]:
            created = [
                self._creation_order(each).timestamp()
                for found, each in self._revisions.values()
                if found == fingerprint
            ]
            seen = (index for index, each in enumerate(self.points) if each.fingerprint == fingerprint)
            return min(created, default=float("inf")), next(seen, len(self.points))  # creation times are whole seconds

        return sorted(fingerprints, key=first_use)

    def _last_with(self, points: Sequence[RestorePoint], fingerprint: str) -> RestorePoint | None:
        snapshot = notes.choose_snapshot([each.snapshot for each in points], self.workload, fingerprint)
        return self.by_id(snapshot.id) if snapshot is not None else None

    def _point(self, snapshot: SnapshotInfo, fingerprint: str, following: str) -> RestorePoint:
        is_own = snapshot.note["workload"] == self._name
        number = self._noted_revision(snapshot)
        noted, revision = next((each for each in self._revisions.values() if number in each[1].numbers), ("", None))
        if noted != fingerprint:
            revision = self._newest_revision(fingerprint)
        images = revision.images if revision else snapshot.note.get("running", "").split() if is_own else []
        if "restores" in snapshot.note:
            change = "a rollback with data" + (
                "" if self._is_of_own_scope(snapshot) else f" of {snapshot.note['workload']}"
            )
        elif following != fingerprint:
            change = f"the change to {self._describe_images(following)}"
        elif image := self._migrating_image(snapshot):
            change = f"the release command of {version_name('', [image])}"
        else:
            change = f"a change of {snapshot.note['workload']}"
        return RestorePoint(snapshot, fingerprint, revision, images, change)

    def _migrating_image(self, snapshot: SnapshotInfo) -> str:
        return snapshot.note.get(notes.MIGRATING_IMAGE, "") if snapshot.note["workload"] == self._name else ""

    def _noted_revision(self, snapshot: SnapshotInfo) -> int:
        numbers = dict(each.partition("=")[::2] for each in snapshot.note.get("revisions", "").split())
        number = ({snapshot.note["workload"]: snapshot.note.get("revision", "")} | numbers).get(self._name, "")
        return int(number) if number.isdecimal() else 0

    def _is_of_own_scope(self, snapshot: SnapshotInfo) -> bool:
        return snapshot.note["workload"] == self._name or notes.recorded_scope(snapshot) in {self._scope} - {None}

    def _newest_revision(self, fingerprint: str) -> Revision | None:
        numbers = [number for number, (found, _) in self._revisions.items() if found == fingerprint]
        return self._revisions[max(numbers)][1] if numbers else None

    def _describe_images(self, fingerprint: str) -> str:
        if fingerprint == self._current:
            return workload_version(self.workload)
        revision = self._newest_revision(fingerprint)
        return revision_version(revision) if revision is not None else "another image"
