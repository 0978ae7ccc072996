"""Save an application's data before a migration, or stop the release: as snapshots if possible, and else as backups."""

from __future__ import annotations

from shlex import quote

from orchestr8.api.encoding import codec
from orchestr8.api.operation import BACKUP, CLAIM, NOTE, REHEARSAL_IMPOSSIBLE, SUCCEEDED, WORK_FAILED
from orchestr8.api.storage.backup_policy import ENABLED, is_opted_out
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import DIRECTORY_CREATED, PersistentVolume, is_locally_provisioned
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import APPLICATION, Ref, Scope, outline_of
from orchestr8.applications.plan import ReleasePlan
from orchestr8.applications.restore_point import PlannedRestorePoint, written_claims
from orchestr8.master.applications.pods import find_workload
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.clones.record import find_copy
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.operations.route import operation_spec, start_child
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.restore_points.automatic import report_failures, take_first_point, take_restore_point
from orchestr8.master.storage.restore_points.claims import Failures, describe_failures, snapshot_claims
from orchestr8.master.volume_rules.backup_target import read_target


async def back_up_claims(session: ReleaseSession, plan: ReleasePlan) -> None:
    """Back up the application's claims that cannot have snapshots. Raises OperationFailed.

    It leaves out those that the user has excluded from backups, and the disposable data of a copy.
    """
    view, namespace = session.view, session.namespace
    names = [
        name
        for name in sorted(snapshot_claims(view, namespace, _written_claims(session, plan))[1])
        if (claim := _with_data(session, name)) and not is_opted_out(claim.metadata.annotations)
    ]
    if not names or find_copy(view, namespace):
        return
    if read_target(view) is None:
        raise _not_migrated(
            session,
            f"{', '.join(f'claim {each}' for each in names)} cannot have snapshots, and there is no backup target",
            "set one with `orchestr8 backup target set URL`, or get snapshots with "
            f"`orchestr8 volume move {quote(names[0])} -n {namespace} --class disk --stop-pods`. "
            + _opt_out(session, names[0]),
        )
    for name in names:
        child = await start_child(session.run, operation_spec(BACKUP, name))
        while (backup := find_operation(session.view, namespace, child)) and not backup.is_finished:
            await session.pause(f"backing up claim {name} {backup.status.progress}".rstrip(), 0.2)
        if backup is None or backup.status.phase != SUCCEEDED:
            cause = f"the backup of claim {name} failed: {backup.status.message if backup else 'it was deleted'}"
            hint = (
                f"try again once `orchestr8 volume backup {quote(name)} -n {namespace}` works. "
                f"{_opt_out(session, name)}"
            )
            raise _not_migrated(session, cause, hint)
        restore = f"orchestr8 volume restore {quote(name)} -n {namespace} --from {quote(backup.status.result['id'])}"
        session.run.print(
            NOTE, f"Claim {name} has no snapshots, so it was backed up. To return to this data: {restore}"
        )


async def take_snapshots(session: ReleaseSession, plan: ReleasePlan, point: PlannedRestorePoint) -> bool:
    """Return whether a running workload got a restore point. Raises OperationFailed."""
    running = find_workload(session.view, session.namespace, point.workload)
    if not isinstance(running, Deployment | DaemonSet):
        await _snapshot_existing_data(session, plan)
        return False
    session.run.progress.step("taking a snapshot")
    failures = await take_restore_point(session.deps, running, point.new_image, more_claims=_own_claims(session, plan))
    if failures is None:
        return False
    written = _written_claims(session, plan)
    if own := {name: why for name, why in failures.items() if name in written and _with_data(session, name)}:
        raise _snapshot_failed(session, own)
    session.warn(*await report_failures(session.deps, running, failures))
    return True


async def _snapshot_existing_data(session: ReleaseSession, plan: ReleasePlan) -> None:
    """Save the data that a first release finds. It has no version to roll back to, so each claim is restored alone."""
    names = [name for name in _written_claims(session, plan) if _with_data(session, name)]
    claims, _ = snapshot_claims(session.view, session.namespace, names)
    if not claims:
        return
    session.run.progress.step("taking a snapshot")
    point, failures = await take_first_point(session.deps, Scope(APPLICATION, session.name), claims)
    if failures:
        raise _snapshot_failed(session, failures)
    for name in (each.claim.metadata.name for each in claims):
        restore = f"orchestr8 volume restore {quote(name)} -n {session.namespace} --from {quote(point)}"
        session.run.print(NOTE, f"Claim {name} already has data, so a snapshot was taken. To return to it: {restore}")


def _own_claims(session: ReleaseSession, plan: ReleasePlan) -> set[str]:
    """Return the claims of the application and its databases, before or after the release."""
    before = boundaries_in(session.view, session.namespace)
    return {
        claim
        for boundaries in (before, before.after_writing(plan.objects))
        for scope in {boundaries.owner_of(Ref(*each.key)) for each in plan.workloads}
        if scope is not None
        for claim in boundaries.of(scope).claims
    }


def _written_claims(session: ReleaseSession, plan: ReleasePlan) -> set[str]:
    """Return the claims that a migration can change, which are all except those that are only mounted read-only."""
    members = ApplicationMembers(session.view, session.namespace, session.name)
    workloads = [*map(codec.to_builtins, members.workloads), *(each.objects[-1] for each in plan.workloads)]
    mounted = {ref.name for each in workloads for ref in outline_of(each).uses if ref.kind == CLAIM}
    read_only = mounted.difference(*map(written_claims, workloads))
    return _own_claims(session, plan) - read_only


def _with_data(session: ReleaseSession, name: str) -> PersistentVolumeClaim | None:
    """Return the claim, unless its node has yet to create its volume."""
    claim = session.view.get(PersistentVolumeClaim, session.namespace, name)
    volume = session.view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None
    if volume is None or (is_locally_provisioned(volume) and DIRECTORY_CREATED not in volume.metadata.annotations):
        return None
    return claim


def _opt_out(session: ReleaseSession, claim: str) -> str:
    return (
        "If its data needs no backups at all: "
        f"orchestr8 annotate pvc/{quote(claim)} -n {session.namespace} {ENABLED}=false"
    )


def _snapshot_failed(session: ReleaseSession, failures: Failures) -> OperationFailed:
    return _not_migrated(
        session,
        describe_failures(failures),
        f"make room in the volume or bring its node back, and try again: see `orchestr8 why pvc/{quote(min(failures))} "
        f"-n {session.namespace}`",
    )


def _not_migrated(session: ReleaseSession, cause: str, hint: str) -> OperationFailed:
    reason = REHEARSAL_IMPOSSIBLE if session.request.images else WORK_FAILED  # an update is then tried again
    return OperationFailed(f"the migration was not run, because it has no restore point: {cause}", hint, reason)
