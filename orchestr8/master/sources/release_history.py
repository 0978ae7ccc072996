"""The releases that a source has started, and what they mean for its status. Pure."""

from __future__ import annotations

from shlex import quote

from msgspec.structs import replace

from orchestr8.api.operation import CANCELLED, FAILED, FINAL_PHASES, RUNNING, SUCCEEDED, WATCH, Operation
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.operations.failures import failed_releases
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.sources.followed import project_images, project_versions
from orchestr8.master.sources.record import UNKNOWN_COMMIT, CommitRelease, FollowedApplication, Source, SourceStatus
from orchestr8.store.view import View

KEPT_CAUSE = "kept "  # starts the change cause of a release that has held the newest commit back
_RELEASES_KEPT = 20


def with_release(source: Source, commit: str, operation: Operation, *, is_repeat: bool) -> Source:
    followed, created = source.application, operation.obj.metadata.creation_timestamp
    assert followed is not None and created is not None
    new = CommitRelease(
        commit=commit,
        operation=operation.name,
        generation=followed.generation,
        started_at=created,
        is_repeat=is_repeat,
        changed_nothing=True,
    )
    return replace(source, application=replace(followed, releases=(new, *followed.releases)[:_RELEASES_KEPT]))


def with_outcomes(view: View, source: Source) -> Source:
    """Return the source with the present state of its unfinished releases."""
    followed = source.application
    if followed is None or all(each.phase in FINAL_PHASES for each in followed.releases):
        return source
    releases = tuple(_with_outcome(view, source, each) for each in followed.releases)
    for before, after in zip(reversed(followed.releases), reversed(releases), strict=True):
        if after.phase == SUCCEEDED != before.phase:
            followed = _with_success(view, source, followed, after)
    return replace(source, application=replace(followed, releases=releases))


def _with_success(
    view: View, source: Source, followed: FollowedApplication, release: CommitRelease
) -> FollowedApplication:
    if release.generation >= followed.options_generation:
        followed = replace(followed, has_new_options=False, has_new_build=False, released_options="")
    if release.kept and (followed.released is None or release.kept != followed.released.commit):
        return followed
    images = tuple(sorted(project_images(view, source.namespace, source.name)))
    return replace(followed, released=replace(release, commit=release.built_commit, kept="", project_images=images))


def _with_outcome(view: View, source: Source, release: CommitRelease) -> CommitRelease:
    if release.phase in FINAL_PHASES:
        return release
    if (operation := find_operation(view, source.namespace, release.operation)) is None:
        return replace(release, phase=CANCELLED, message=f"operation {release.operation} was deleted")
    status = operation.status
    version, _, subject = status.change_cause.removeprefix(KEPT_CAUSE).partition(" ")
    kept = _full_commit(source, version) if status.change_cause.startswith(KEPT_CAUSE) else ""
    release = replace(release, subject=subject, kept=kept, changed_nothing=not status.committed)
    if not operation.is_finished:
        return replace(release, phase=RUNNING)
    image = status.result.get("image", "") if isinstance(status.result, dict) else ""
    if status.phase == SUCCEEDED:
        release = replace(release, workloads=tuple(sorted(project_versions(view, source.namespace, source.name))))
    return replace(release, phase=status.phase, message=status.message, image=image, finished_at=status.updated_at)


def _full_commit(source: Source, short: str) -> str:
    assert source.application is not None
    known = (each.built_commit for each in (*source.application.releases, source.application.released) if each)
    return next((each for each in known if each[:7] == short), UNKNOWN_COMMIT)


def status_with_releases(source: Source) -> SourceStatus:
    """Return the status with the released commit. A failed release is its error until a later one has succeeded."""
    status, followed = source.status, source.application
    if followed is None:
        return status
    if (released := followed.released) is not None:
        status = replace(status, commit=released.commit, subject=released.subject, applied_at=released.finished_at)
    ended = [each for each in followed.releases if each.phase in (SUCCEEDED, FAILED)]
    if ended and ended[0].kept and ended[0].phase == SUCCEEDED:  # the branch's newest commit is still what has failed
        ended = [each for each in ended if not each.kept]
    last = next(iter(ended), None)
    if status.error or last is None or last.phase != FAILED:
        return status
    subject = "new options" if last.kept else f"commit {last.commit[:7]}"
    return replace(
        status,
        error=f"the release of {subject} failed: {last.message}",
        remedy=f"orchestr8 source list {quote(source.name)} -n {source.namespace}  # then push a fix, or retry with "
        "`sync`",
        failing_since=last.finished_at,
    )


def is_overridden(view: View, source: Source) -> bool:
    """Return whether the application no longer has the released commit's version, as after a rollback."""
    if source.application is None or (released := source.application.released) is None:
        return False
    if released.workloads and (versions := project_versions(view, source.namespace, source.name)):
        return not versions.issubset(released.workloads)
    if images := project_images(view, source.namespace, source.name):
        return not images.issubset(released.project_images)
    deployment = view.get(Deployment, source.namespace, source.name)
    return deployment is None or all(each.image != released.image for each in deployment.spec.template.spec.containers)


def find_undo_cause(view: View, source: Source) -> str:
    """Return why a watch has undone the newest release, or ""."""
    for problem, each in failed_releases(view):
        if (each.spec.type, each.namespace, each.spec.target.partition("/")[2]) == (
            WATCH,
            source.namespace,
            source.name,
        ):
            return problem.cause
    return ""
