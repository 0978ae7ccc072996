"""Decide whether new options get the branch's newest commit, or keep the version that runs. Pure.

A commit that was rolled back or has failed is *held back*: only `source sync` and `deploy --again` release it again.
The start of a release decides whether it repeats a commit. Whether that commit is held back is decided when the
release gets its turn, because an earlier release may still fail, and a rollback may still finish.
"""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.api.operation import RUNNING, SUCCEEDED
from orchestr8.master.sources.followed import is_deployed, is_project, workload_versions
from orchestr8.master.sources.record import CommitRelease, FollowedApplication, Source
from orchestr8.master.sources.release_history import is_overridden
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.store.view import View


class HeldCommit(NamedTuple):
    """``running`` is a release of the commit that runs instead, if the source knows one."""

    reason: str
    running: CommitRelease | None


def is_repeat(followed: FollowedApplication, commit: str, *, ignores_rehearsal: bool) -> bool:
    """Return whether a release that the user has not asked to repeat may bring back a commit that is held back."""
    if followed.is_paused or not followed.releases:  # an earlier source may have released the commit
        return True
    if followed.released is not None and followed.released.commit == commit:
        return True
    if (last := followed.releases[0]).commit != commit:
        return False
    if last.phase == RUNNING and last.changed_nothing and not last.is_repeat:  # the new release replaces it
        return False
    tried = [each for each in followed.releases if each.commit == commit and not each.kept]
    has_never_run = bool(tried) and all(each.changed_nothing and not each.is_repeat for each in tried)
    return not (has_never_run and (followed.has_new_build or ignores_rehearsal))  # these options are meant for it


def find_hold(view: View, source: Source, commit: str) -> HeldCommit | None:
    followed = source.application
    if followed is None or followed.released is None or not is_deployed(view, source.namespace, source.name):
        return None
    is_replaced, is_released = is_overridden(view, source), followed.released.commit == commit
    if is_released and not is_replaced:
        return None
    reason = f"commit {commit[:7]} {'was rolled back or replaced' if is_released else 'was not released successfully'}"
    running = _running_release(view, source, followed) if is_replaced else followed.released
    return HeldCommit("a rewind has paused the branch" if followed.is_paused else reason, running)


def _running_release(view: View, source: Source, followed: FollowedApplication) -> CommitRelease | None:
    released, members = followed.released, ApplicationMembers(view, source.namespace, source.name)
    assert released is not None
    earlier = [each for each in followed.releases if each.phase == SUCCEEDED and each.built_commit]
    if not is_project(view, source.namespace, source.name):
        images = {each.image for workload in members.workloads for each in workload.spec.template.spec.containers}
        return next((each for each in earlier if each.image in images), None)
    servers = workload_versions(each for each in members.workloads if each.kind != "Job")
    if changed := servers.difference(released.workloads):
        return next((each for each in earlier if changed.issubset(each.workloads)), None)
    # Only the work of a Job was undone, so look for a commit that differs in nothing else.
    others = (each for each in earlier if each.built_commit != released.commit)
    return next((each for each in others if servers.issubset(each.workloads)), None)
