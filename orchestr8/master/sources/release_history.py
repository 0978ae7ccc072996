"""The releases that a source has started, and what they mean for its status. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.operation import CANCELLED, FAILED, FINAL_PHASES, RUNNING, SUCCEEDED, WATCH, Operation
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.operations.failures import failed_releases
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.sources.followed import project_images
from orchestr8.master.sources.record import CommitRelease, Source, SourceStatus
from orchestr8.store.view import View

_RELEASES_KEPT = 20


def with_release(source: Source, commit: str, operation: Operation) -> Source:
    followed, created = source.application, operation.obj.metadata.creation_timestamp
    assert followed is not None and created is not None
    new = CommitRelease(commit=commit, operation=operation.name, generation=followed.generation, started_at=created)
    return replace(source, application=replace(followed, releases=(new, *followed.releases)[:_RELEASES_KEPT]))


def with_outcomes(view: View, source: Source) -> Source:
    """Return the source with the present state of its unfinished releases."""
    followed = source.application
    if followed is None or all(each.phase in FINAL_PHASES for each in followed.releases):
        return source
    releases = tuple(_with_outcome(view, source.namespace, each) for each in followed.releases)
    for before, after in zip(reversed(followed.releases), reversed(releases), strict=True):
        if after.phase == SUCCEEDED != before.phase:
            has_new_options = followed.has_new_options and after.generation < followed.options_generation
            images = tuple(sorted(project_images(view, source.namespace, source.name)))
            followed = replace(
                followed, released=replace(after, project_images=images), has_new_options=has_new_options
            )
    return replace(source, application=replace(followed, releases=releases))


def _with_outcome(view: View, namespace: str, release: CommitRelease) -> CommitRelease:
    if release.phase in FINAL_PHASES:
        return release
    if (operation := find_operation(view, namespace, release.operation)) is None:
        return replace(release, phase=CANCELLED, message=f"operation {release.operation} was deleted")
    status = operation.status
    release = replace(release, subject=status.change_cause.partition(" ")[2])
    if not operation.is_finished:
        return replace(release, phase=RUNNING)
    image = status.result.get("image", "") if isinstance(status.result, dict) else ""
    return replace(release, phase=status.phase, message=status.message, image=image, finished_at=status.updated_at)


def status_with_releases(source: Source) -> SourceStatus:
    """Return the status with the released commit. A failed release is its error until a later one has succeeded."""
    status, followed = source.status, source.application
    if followed is None:
        return status
    if (released := followed.released) is not None:
        status = replace(status, commit=released.commit, subject=released.subject, applied_at=released.finished_at)
    last = next((each for each in followed.releases if each.phase in (SUCCEEDED, FAILED)), None)
    if status.error or last is None or last.phase != FAILED:
        return status
    return replace(
        status,
        error=f"the release of commit {last.commit[:7]} failed: {last.message}",
        remedy=f"orchestr8 source list {source.name} -n {source.namespace}  # then push a fix, or retry with `sync`",
        failing_since=last.finished_at,
    )


def is_overridden(view: View, source: Source) -> bool:
    """Return whether the application no longer has the released commit's image, as after a rollback."""
    if source.application is None or (released := source.application.released) is None:
        return False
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
