"""Remember the order in which each workload ran its images, which shows what a rollback has gone back from. Pure.

The record is in the Application's status, because a rollback restores everything that the workload itself holds.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from orchestr8.api.application import Application, ReleaseSummary
from orchestr8.api.encoding import codec
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.names import digest, object_name
from orchestr8.applications.plan import images_of
from orchestr8.master.applications.pods import Workload
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState
from orchestr8.master.state.application_members import ApplicationMembers, find_application
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.storage.restore_points.notes import revisions_of
from orchestr8.master.volume_rules.image_backups import is_named
from orchestr8.store.view import View

_VERSIONS_KEPT = 10


class Version(NamedTuple):
    """Digests of a workload's image names, and of the files or the commit from which they came, or ""."""

    images: str
    files: str = ""


class VersionHistory:
    """``rolled_back`` has the versions that ran after the present one."""

    def __init__(self, view: View, app: Application, workload: Workload) -> None:
        self._view = view
        self.key = f"{workload.kind.lower()}/{workload.metadata.name}"
        self.images = images_of(codec.to_builtins(workload))
        recorded = app.status.released_versions.get(self.key, "").split()
        self._versions = [*map(_parse, recorded)] or _served_versions(view, workload)
        self.running = self._find(self.images)
        self.rolled_back = (
            self._versions[: self._versions.index(self.running)] if self.running in self._versions else []
        )

    def has_rolled_back(self, images: Sequence[str]) -> bool:
        """`--every` adds digests to names that had none."""
        names = {digest(images), digest([each.partition("@")[0] for each in images])}
        return self.running.images not in names and any(each.images in names for each in self.rolled_back)

    def has_rolled_back_build(self, images: Sequence[str]) -> bool:
        """A built image is named after its whole directory, so a file that it does not contain gives it a new name."""
        loaded = self._view.list(LoadedImage)
        digests = {each.manifest_digest for each in loaded if is_named(each, images[0])}
        names = {name for each in loaded if each.manifest_digest in digests for name in each.spec.names}
        return self.images[0] not in names and any(self.has_rolled_back([name, *images[1:]]) for name in names)

    def has_rolled_back_files(self, files: str) -> bool:
        return files not in ("", self.running.files) and any(each.files == files for each in self.rolled_back)

    def after_release(self, before: Sequence[str], files: str) -> str:
        """Return the record after a release that found the images ``before``. One that kept them ends no hold."""
        latest = [self.running._replace(files=files or self.running.files), *([self._find(before)] if before else ())]
        return _format((*(latest if before != self.images else ()), *self._versions))

    def _find(self, images: Sequence[str]) -> Version:
        return next((each for each in self._versions if each.images == digest(images)), Version(digest(images)))


def with_rollback(good: ReleaseSummary, app: Application, members: ApplicationMembers) -> ReleaseSummary:
    """Return the last good release, marked if any workload has gone back from the images that it left running."""
    workloads = [each for each in members.workloads if each.kind != "Job"]
    images = digest([each.image for workload in workloads for each in workload.spec.template.spec.containers])
    if (stored := app.status.last_good_release) is None or stored.operation != good.operation:
        return replace(good, images=images)
    # The mark stays while a later release tries other images.
    is_rolled_back = images != stored.images and (
        stored.is_rolled_back or any(VersionHistory(members.view, app, each).rolled_back for each in workloads)
    )
    return replace(good, images=stored.images, is_rolled_back=is_rolled_back)


def with_earlier_versions(record: Mapping[str, str], earlier: Mapping[str, str]) -> dict[str, str]:
    """Return the record, followed by that of a deleted application with the same name."""
    both = {key: f"{record.get(key, '')} {earlier.get(key, '')}".split() for key in (*record, *earlier)}
    return {key: _format(map(_parse, versions)) for key, versions in both.items()}


def _parse(text: str) -> Version:
    return Version(*text.split("/")[:2])


def _format(newest_first: Iterable[Version]) -> str:
    versions: dict[str, Version] = {}
    for each in newest_first:
        versions.setdefault(each.images, each)
    return " ".join("/".join(filter(None, each)) for each in list(versions.values())[:_VERSIONS_KEPT])


def _served_versions(view: View, workload: Workload) -> list[Version]:
    """Without a record, use the revisions. They keep their creation times when a rollback renumbers them."""
    revisions = revisions_of(view, workload).values() if isinstance(workload, Deployment) else ()
    served = (each for each in revisions if each.has_served)
    oldest_first = sorted(served, key=lambda each: (each.metadata["creationTimestamp"], each.number))
    return list(dict.fromkeys(Version(digest(each.images)) for each in oldest_first))[::-1]


def source_files(session: ReleaseSession, workload: str) -> str:
    """Return the digest of the commit, or of the uploaded files from which the workload's image is built, or ""."""
    request = session.request
    if session.checkout is not None:  # the cause names the commit that is built, which may not be the newest
        return digest(commit) if (commit := request.change_cause.partition(" ")[0]) else ""
    services = request.project.builds if request.project else {}
    build = next((each.pending for name, each in services.items() if object_name(name) == workload), request.build)
    return digest(build.params.context) if build else ""


def record_versions_step(session: ReleaseSession, state: ReleaseState, view: View) -> TransactionStep | None:
    """Return the step with which a release ends. The requester needs no right to the Application."""
    namespace, name = session.namespace, session.name
    if session.request.database or (app := find_application(view, namespace, name)) is None:
        return None
    record = {}
    for workload in (each for each in ApplicationMembers(view, namespace, name).workloads if each.kind != "Job"):
        history, key = VersionHistory(view, app, workload), (workload.kind, workload.metadata.name)
        before = images_of(state.previous.find_document(*key)) if key in state.restarted else history.images
        record[history.key] = history.after_release(before, source_files(session, key[1]))
    if record == app.status.released_versions:
        return None
    changed = app.with_status(replace(app.status, released_versions=record))
    return TransactionStep((unchanged(app.obj),), (put(changed.obj),))
