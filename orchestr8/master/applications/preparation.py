"""The part of a release before its commit: fetch, build, plan and check. It changes nothing that serves."""

from __future__ import annotations

from shlex import quote

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.operation import NOTE
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.hosts import HostChange, ingress_hosts
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import WORKLOAD_KINDS, object_key
from orchestr8.applications.release_request import release_command_of
from orchestr8.applications.restore_point import choose_restore_point
from orchestr8.applications.update import writable_volumes
from orchestr8.compose.coolify.generated import GENERATED_FOR
from orchestr8.errors import Conflict
from orchestr8.master.applications import command, followers, rollout
from orchestr8.master.applications.c_library import check_c_libraries
from orchestr8.master.applications.checkout import with_checkout
from orchestr8.master.applications.holds import keep_running_image
from orchestr8.master.applications.last_served import has_served, with_last_served_version
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.planners.selection import ingress_of, planner_for
from orchestr8.master.applications.pods import Workload
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.references import wait_for_options
from orchestr8.master.applications.rehearsal.procedure import rehearse, wants_rehearsal
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.site import ReleaseSites
from orchestr8.master.applications.typed import as_object, as_type
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.applications.writing import PlanWriter
from orchestr8.master.status.operation_checks import record_served


async def prepare_release(session: ReleaseSession) -> tuple[ReleaseRecord, ReleaseSites]:
    """Return the record to commit."""
    await wait_for_options(session)
    if session.checkout is not None:
        session.request = await with_checkout(session, session.checkout)
    request = session.request
    inputs = PlannerInputs(random=session.deps.names.random_bytes(32).hex(), ingress=ingress_of(request))
    planner, sites = planner_for(session, request, inputs), ReleaseSites(session, inputs.ingress)
    if (known_hosts := planner.known_hosts) is not None:  # the proxies can start during the build
        await sites.open(session, known_hosts)
    plan = await planner.prepare(session)
    if await keep_running_image(session, planner, plan):
        planner = planner_for(session, session.request, inputs)
        plan = await planner.prepare(session)
    if planner.checks_updates:
        await check_c_libraries(session, plan)
    checked = await planner.check(plan)
    if await planner.carry_over_files(session, checked):
        await rollout.wait_for_held_requests(session, inputs.ingress)
        checked = await planner.check(plan := await planner.plan())
    if known_hosts is None:
        for name, host in plan.other_sites:
            await ReleaseSites(session, name).check(HostChange(host))
        inputs = planner.inputs
        sites = ReleaseSites(session, planner.inputs.ingress)
        await sites.open(session, plan.hosts)
    if checked.restored and any(
        GENERATED_FOR in as_object(checked.results[object_key(each)]).metadata.labels for each in plan.files
    ):
        raise Conflict(
            "new passwords would not open the restored data: set the earlier SERVICE_* values, or restore both with "
            f"`orchestr8 rollback app/{quote(session.name)} -n {session.namespace}`, or for a deleted namespace with "
            f"`orchestr8 revert namespace/{session.namespace}`"
        )
    restarted = [each.key for each in plan.workloads if checked.changes_pods(each.key)]
    runs_command, stops_pods = await _check_command(session, checked)
    for key in restarted:
        await rollout.wait_for_images(session, checked.workload(key))
    breaks_previous = False
    if (restarted or runs_command) and wants_rehearsal(session, checked, is_supported=planner.checks_updates):
        breaks_previous = await rehearse(session, checked, runs_command=runs_command, stops_pods=stops_pods)
        stops_pods |= breaks_previous
        # No edit was refused during the rehearsal, and an undo must not discard one.
        await rollout.wait_for_held_requests(session, inputs.ingress)
        live = {key: found for key in plan.live if (found := await session.find(*key))}
        latest = await planner.plan()
        plan = msgspec.structs.replace(latest, files=plan.files, live=live | latest.live)
        checked = await planner.check(plan)
    await rollout.check_restart(session, checked, {*restarted, *([plan.main_key] if stops_pods else ())})
    await record_served(session.run, ingress_hosts(plan.live.get(("Ingress", inputs.ingress))))
    if plan.files:
        await PlanWriter(session, planner.plan).write(lambda _: plan.files)
    workloads = (as_object(each) for key, each in plan.live.items() if key[0] in WORKLOAD_KINDS)
    was_available = any(
        has_served(session.view, each) for each in workloads if DATABASE_LABEL not in each.metadata.labels
    )
    record = ReleaseRecord(
        **msgspec.structs.asdict(planner.inputs),
        main=plan.main,
        hosts=plan.hosts,
        procfile=session.procfile,
        previous=await _previous_objects(session, checked),
        created=[key for key in checked.results if checked.action(key) in ("create", "recreate")],
        restarted=restarted,
        restored=checked.restored,
        restore_point=choose_restore_point(
            plan, restarted, runs_command=runs_command, is_moving=bool(request.up and request.up.docker_host)
        ),
        changes_pods=bool(restarted),
        runs_command=runs_command,
        stops_pods=stops_pods,
        breaks_previous=breaks_previous,
        was_available=was_available,
        is_new_site=sites.is_new or not was_available,
        planned_at=session.deps.clock.now(),
    )
    return record, sites


async def _check_command(session: ReleaseSession, checked: CheckedPlan) -> tuple[bool, bool]:
    """Return whether the release command runs, and whether the old pod must stop first, because of its volume."""
    key = checked.plan.main_key
    deployment, before = checked.results.get(key), checked.plan.live.get(key)
    if deployment is None or not (text := release_command_of(deployment)):
        return False, False
    if session.keeps_version and text == release_command_of(before):  # it may belong to the version that is held back
        return False, False
    is_repeated = session.checkout is not None and session.checkout.repeats_command
    if not (is_repeated or checked.changes_pods(key) or text != release_command_of(before)):
        way = f"To run it: orchestr8 exec deploy/{quote(key[1])} -n {session.namespace} -- COMMAND"
        session.run.print(NOTE, "Nothing has changed, so the release command is not run again.", way)
        return False, False
    if before and _needs_old_volumes(as_type(Deployment, before), checked.workload(key)):
        return True, True  # a dry run of the command could fail, because the old pod still counts against the quota
    await command.start_command(session, deployment, dry_run=True)
    return True, False


def _needs_old_volumes(before: Deployment, planned: Workload) -> bool:
    strategy = planned.spec.strategy if isinstance(planned, Deployment) else None
    return bool(
        strategy and strategy.type == "Recreate" and writable_volumes(codec.to_builtins(before.spec.template.spec))
    )


async def _previous_objects(session: ReleaseSession, checked: CheckedPlan) -> list[Document]:
    """Return what an undo restores. A container's objects may still change, because they are planned again."""
    plan, previous = checked.plan, []
    keys = [
        key
        for key in checked.results
        if key not in plan.applied or key == plan.main_key or checked.action(key) != "keep"
    ]
    removed = ((each.kind, each.name) for each in plan.replaced if each.kind in (*WORKLOAD_KINDS, "Service"))
    files = set(map(object_key, plan.files))
    for key in dict.fromkeys([*keys, *removed]):
        if key not in plan.live or key in files:
            continue
        live = as_object(plan.live[key])
        if DATABASE_LABEL in live.metadata.labels and not session.request.images:
            continue
        if key in plan.applied and isinstance(live, Deployment):
            live = with_last_served_version(session.view, live)
        previous.append(codec.to_builtins(live))
    if plan.main:
        previous += followers.outdated_followers(
            await followers.other_workloads(session), checked.results[plan.main_key]
        )
    return previous
