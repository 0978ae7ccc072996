"""Keep a release from bringing back a version that was rolled back, unless the user asks for it.

`deploy` names a source whenever it changes an option, and that source may still have the bad version. A release from
a branch knows this by its commit (master/sources/holds.py), and any other by its images (released_versions.py).
"""

from __future__ import annotations

from shlex import quote

from msgspec.structs import replace

from orchestr8.api.application import Application
from orchestr8.api.images.names import with_short_digest
from orchestr8.api.operation import NOTE
from orchestr8.applications.plan import ReleasePlan, images_of
from orchestr8.applications.release_request import CHANGE_CAUSE_CHARS, ReleaseRequest
from orchestr8.errors import Conflict
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.planners.base import Planner
from orchestr8.master.applications.pods import find_workload
from orchestr8.master.applications.released_versions import VersionHistory, source_files
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.sources.branches import GitCheckout
from orchestr8.master.sources.holds import find_hold
from orchestr8.master.sources.release_history import KEPT_CAUSE
from orchestr8.master.state.application_members import find_application


async def choose_commit(session: ReleaseSession, checkout: GitCheckout) -> GitCheckout | None:
    """Return the commit to build, or None if the session's request now has the image that runs.

    Raises OperationFailed.
    """
    seen = ObservedApplication(session.view, session.namespace, session.name)
    hold = find_hold(seen.view, seen.source, checkout.commit) if checkout.is_repeat and seen.source else None
    if hold is None:
        return checkout
    running, sync = hold.running, f"orchestr8 source sync {quote(session.name)} -n {session.namespace}"
    needs_files = bool(seen.project) or checkout.has_new_build
    if running is None and needs_files:
        raise OperationFailed(
            f"nothing was changed, because {hold.reason}, and the commit of the version that runs is unknown",
            f"push a fix, which gets the new options, or release commit {checkout.commit[:7]} with `{sync}`",
            Conflict.code,
        )
    version = f"{running.built_commit[:7]} {running.subject}" if running else with_short_digest(seen.image)
    await session.run.write(change_cause=f"{KEPT_CAUSE}{version}"[:CHANGE_CAUSE_CHARS])
    kept = f"commit {running.built_commit[:7]}" if running else version
    session.run.print(NOTE, f"Keeping {kept}, because {hold.reason}. To release commit {checkout.commit[:7]}: {sync}")
    session.keeps_version = True
    if running is not None and needs_files:
        return replace(checkout, commit=running.built_commit)
    session.keep_image(seen.image)
    return None


async def keep_running_image(session: ReleaseSession, planner: Planner, plan: ReleasePlan) -> bool:
    """Return whether the request now has the image that runs instead of the plan's, and must be planned again.

    Raises OperationFailed if the plan has a rolled-back version that only other files could replace.
    """
    request, app = session.request, find_application(session.view, session.namespace, session.name)
    is_asked = request.again or (session.checkout and not session.checkout.is_repeat)
    if app is None or not planner.respects_holds or is_asked or session.keeps_version:
        return False
    for planned in plan.workloads[:1] if planner.can_keep_image else plan.workloads:
        live, images = find_workload(session.view, session.namespace, planned.key), images_of(planned.objects[-1])
        if live is None or live.kind == "Job":
            continue
        history = VersionHistory(session.view, app, live)
        if images == history.images:  # as in an edit, whose release command may be that of the bad version
            session.keeps_version |= bool(history.rolled_back and request.application.edit)
            continue
        name = with_short_digest(images[0])
        has_bad_files = history.has_rolled_back_files(source_files(session, planned.key[1]))
        is_same_build = not has_bad_files and history.has_rolled_back_build(images)
        is_rolled_back = history.has_rolled_back(images) or is_same_build
        if not planner.can_keep_image:
            if is_rolled_back or has_bad_files:
                raise _refusal(request, planned.title, name)
        elif _names_other_image(request, history.images[0]):
            return False
        elif is_rolled_back or (_was_tried_by_update(app, images[0]) and not request.ignore_rehearsal):
            reason = "was rolled back" if is_rolled_back else "has failed or was replaced"
            kept = with_short_digest(history.images[0])
            session.run.print(NOTE, f"Keeping {kept}, because {name} {reason}. To release that image, add --again")
            session.keep_image(history.images[0])
            if session.checkout is not None:  # a new source must not record the commit as released
                await session.run.write(change_cause=f"{KEPT_CAUSE}{kept}"[:CHANGE_CAUSE_CHARS])
            return True
        elif has_bad_files:
            raise _refusal(request, planned.title, name)
    return False


def _names_other_image(request: ReleaseRequest, running: str) -> bool:
    """Another tag, or a digest, is a request for that very image. A directory, or the tag that runs, is not."""
    return not request.application.is_image_loaded and request.application.image != running.partition("@")[0]


def _was_tried_by_update(app: Application, image: str) -> bool:
    tag, _, digest = image.partition("@")
    return any(each.name == tag and digest in each.seen for each in app.status.images)


def _refusal(request: ReleaseRequest, workload: str, image: str) -> OperationFailed:
    message = f"nothing was changed, because {workload} would get a version that was rolled back ({image})"
    way = "deploy it with --again" if request.images else "add --again"
    return OperationFailed(message, f"deploy the earlier files or a fix. To release this version, {way}", Conflict.code)
