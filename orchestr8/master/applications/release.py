"""The procedure of a release: prepare, commit, and then run the steps that the planner has chosen.

The operation commits once its images exist and the API has accepted every object in a dry run. From then on each
checkpoint is stored (record.py), and a failure is undone (undo.py).
"""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from orchestr8.api.operation import BAD_OPTION
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, NotFound, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access.lost_requesters import is_cancelled
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.applications.facts import warn_about_unapplied_values
from orchestr8.master.applications.planners.selection import planner_for
from orchestr8.master.applications.preparation import prepare_release
from orchestr8.master.applications.record import ReleaseRecord, load_record, store_record
from orchestr8.master.applications.recording import withdraw_step
from orchestr8.master.applications.released_versions import record_versions_step
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.site import ReleaseSites
from orchestr8.master.applications.state import PreviousVersion, ReleaseContext, ReleaseStage
from orchestr8.master.applications.undo import describe_kept_options
from orchestr8.master.applications.waiting import TemplateReplaced
from orchestr8.master.applications.watch import read_earlier_share, watch_step
from orchestr8.master.applications.writing import PlanWriter
from orchestr8.master.operations.requested import OperationRun, is_transient
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sleep.groups import groups_in
from orchestr8.master.sources.branches import combined_step

# Unlike a failed build or pull, these reject the request itself, so its options are not worth keeping.
_REFUSALS = {BAD_OPTION, *(each.code for each in (AlreadyExists, BadRequest, Conflict, Forbidden, Invalid, NotFound))}


async def perform_release(run: OperationRun) -> None:
    session = ReleaseSession(run)
    record, sites = await (_resume(session) if run.is_committed else _commit(session))
    planner = planner_for(session, session.request, record)
    state = record.to_state(planner.steps(record))
    session.can_return = state.previous.has_served and session.request.up is None
    plan = partial(planner.plan_again, state)
    release = ReleaseContext(
        session=session,
        state=state,
        sites=sites,
        waiter=planner.waiter(session, state.restarted),
        writer=PlanWriter(session, plan),
        plan=plan,
        save=lambda: store_record(session, record.with_progress(state)),
    )
    if state.restore_point is not None:
        session.skip_automatic_snapshots()
    try:
        await _run_steps(release)
    except TemplateReplaced:  # an undo would discard the other client's change
        state.previous, state.created = PreviousVersion([], state.previous.has_served), []
        await release.save()
        raise
    if session.request.application.sleep_after:
        own = (each for each in groups_in(session.view, session.namespace) if each.application == session.name)
        session.warn(*(f"{each.application} cannot sleep: {each.obstacle}" for each in own if each.obstacle))
    watch = watch_step(session, record.with_progress(state))
    await run.succeed(
        replace(state.result, host=sites.host),
        lambda view: combined_step(*filter(None, (watch, record_versions_step(session, state, view)))),
    )


async def _commit(session: ReleaseSession) -> tuple[ReleaseRecord, ReleaseSites]:
    try:
        record, sites = await prepare_release(session)
        record = replace(record, kept_image=session.kept_image, error_share=await read_earlier_share(session, record))
        await store_record(session, record)
    except Orchestr8Error as error:
        if not is_transient(error):
            await warn_about_unapplied_values(session)
            if status_of(error).reason in _REFUSALS and not is_cancelled(session.view, session.run.operation):
                await propose_steps(session.deps, partial(withdraw_step, session.name, session.run.operation))
            session.warn(*filter(None, [describe_kept_options(session)]))
        raise
    return record, sites


async def _resume(session: ReleaseSession) -> tuple[ReleaseRecord, ReleaseSites]:
    record = load_record(session)
    sites = ReleaseSites(session, record.ingress)
    await sites.check(record.hosts)
    return record, sites


async def _run_steps(release: ReleaseContext) -> None:
    """Each stage has the whole timeout."""
    session, state = release.session, release.state
    for position, step in enumerate(state.steps[state.position :], state.position):
        if position == state.position:
            if state.stage < ReleaseStage.CHECKED:  # the later steps delete what an undo would need
                session.run.check_cancelled()
            session.start_timeout()
        get_logger().debug("running a step of a release", operation=session.run.operation.name, step=step.describe())
        await step.run(release)
