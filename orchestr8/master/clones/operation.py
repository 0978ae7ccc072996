"""The operation that copies a namespace, or one application of it. It lives in the source, which it never changes.

    check -> commit -> namespace, record, policies -> claims with their data -> HAS DATA -> other objects -> wait

Each step can be repeated. A failure or a cancellation deletes the copy.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

import msgspec
import trio
from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.operation import BACKUP, CHANGES, NOTE, WARNING, Operation
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.volume import StorageClass
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.applications import clone
from orchestr8.applications.boundary import Ref
from orchestr8.applications.clone_selection import select_copied, withheld_images
from orchestr8.applications.followed_images import pin_workloads
from orchestr8.applications.objects import Document
from orchestr8.applications.update import CLAIM
from orchestr8.errors import AlreadyExists, Conflict
from orchestr8.manifests.export import RECORD_KINDS
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.authorization import is_allowed
from orchestr8.master.apiserver.copy_permissions import check_may_clone
from orchestr8.master.apiserver.versions.catalog import KindCatalog
from orchestr8.master.builds.ownership import share_with_copy
from orchestr8.master.clones import record
from orchestr8.master.clones.calls import check_calls
from orchestr8.master.clones.host_names import check_copy_hosts
from orchestr8.master.clones.record import NamespaceCopy
from orchestr8.master.clones.removal import delete_copy
from orchestr8.master.clones.request import CLONE
from orchestr8.master.clones.session import CloneSession
from orchestr8.master.clones.volumes import check_volumes, copy_volumes, with_earlier_versions
from orchestr8.master.operations.requested import OperationFailed, OperationRun
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.object_state import is_active, pods_of
from orchestr8.master.state.stability import StabilityWatch
from orchestr8.master.storage.backups.plan import due_first_backups
from orchestr8.master.volume_rules.matching import default_class, is_host_class, is_local
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.names import is_generated_for

_QUIET_SECONDS = 900.0


class _State(msgspec.Struct, frozen=True):
    """Once the copy ``has_data``, its pods may have written, so no volume is filled again."""

    has_data: bool = False


def already_exists(name: str) -> AlreadyExists:
    return AlreadyExists(f"namespace {name} already exists, and a clone never overwrites one: choose another name")


async def perform_clone(run: OperationRun) -> None:
    session = CloneSession(run)
    if session.is_managed:
        action = "a rehearsal" if session.parameters.rehearsal else "a preview"
        check_may_clone(session.view, run.requester, session.source, action=action)
    else:
        check_may_clone(session.view, run.requester, session.source, session.copy)
    if run.is_committed:
        await _wait_for_quiet(session)
    if session.parameters.from_backup and not run.is_committed:
        await _wait_for_first_backups(session)
    documents, options = await session.read_source(), _options(session)
    if session.parameters.at:
        documents = await with_earlier_versions(session, documents, session.parameters.at)
    documents = pin_workloads(documents, session.parameters.images or {})
    copied = documents
    if part := session.parameters.part:
        check_calls(session.view, session.source, part.calls)
        copied = select_copied(documents, part, boundaries_in(session.view, session.source))
    plan = clone.plan_clone(copied, options, documents)
    check_copy_hosts(session.view, session.source, session.parameters, plan.hosts)
    claims = [each for each in plan.objects if each["kind"] == CLAIM]
    if not run.is_committed:
        if session.view.get(Namespace, "", session.copy) is not None:
            raise already_exists(session.copy)
        if options.host and not plan.hosts:
            raise OperationFailed(f"namespace {session.source} has no Ingress with a host name", "omit --host")
        check_volumes(session, claims)
        run.print(WARNING, *plan.notes, *(() if part else _uncopied_kinds(session)))
        if plan.variables:
            run.print(NOTE, f"These variables get the copy's host name: {', '.join(plan.variables)}")
        await run.commit(_State(), lambda view: None)
    await _create_namespace(session, options, plan)
    await session.create(clone.isolation_policy())
    if session.parameters.preview is not None:
        pod_ranges = (run.deps.cluster_cidr, cluster_settings(session.view).spec.network.pod_cidr_v6)
        await session.create(clone.build_policy(documents, [each for each in pod_ranges if each]))
    if not run.state(_State).has_data:
        await copy_volumes(session, claims)
        await run.write(state=_State(has_data=True))
    # A rehearsed version may begin to use any of production's images, as it will in production.
    withheld = withheld_images(documents, copied) if session.parameters.preview is not None else ()
    await share_with_copy(run.deps, session.source, session.copy, withheld)
    run.progress.step("creating the objects")
    for each in (each for each in plan.objects if each["kind"] != CLAIM):
        await session.create(each)
    run.print(WARNING, *_references_to_source(session, plan.objects))
    await _finish(session, plan, await _wait_for_pods(session))


async def undo_clone(run: OperationRun) -> str:
    session = CloneSession(run)
    if (namespace := _own_namespace(session)) is None:
        return ""
    run.progress.step(f"deleting namespace {session.copy}")
    is_gone = await delete_copy(run.deps, session.copy, namespace.metadata.uid, purge_for=run.requester.user)
    return f"The incomplete copy {session.copy} {'was' if is_gone else 'is being'} deleted"


def _options(session: CloneSession) -> clone.CloneOptions:
    part = session.parameters.part
    classes = [each for each in session.view.list(StorageClass) if is_local(each) and not is_host_class(each)]
    return clone.CloneOptions(
        source=session.source,
        copy=session.copy,
        host=session.parameters.host,
        main_host=session.parameters.main_host,
        own_classes=frozenset(each.metadata.name for each in classes),
        is_default_class_own=default_class(session.view.list(StorageClass)) in classes,
        removed_host_paths=part.removed_host_paths if part else (),
    )


async def _wait_for_quiet(session: CloneSession) -> None:
    """A resumed clone may have let go of its source, which a release or an upgrade may have scaled to zero since."""
    deadline = trio.current_time() + _QUIET_SECONDS
    while busy := [
        each.name
        for each in unfinished_requests(session.view, session.source)
        if each.status.committed and each.spec.type not in (CLONE, BACKUP) and _changes_source(session, each)
    ]:
        if trio.current_time() >= deadline:
            raise Conflict(f"operation {busy[0]} is still changing namespace {session.source}: try again after it")
        await session.pause(f"waiting for operation {busy[0]}")


def _changes_source(session: CloneSession, other: Operation) -> bool:
    if not (part := session.parameters.part):
        return True
    changed = (Ref(each.kind, each.name) for each in other.status.uses or () if each.access == CHANGES)
    return not part.members(boundaries_in(session.view, session.source)).isdisjoint(changed)


async def _wait_for_first_backups(session: CloneSession) -> None:
    """Right after an upgrade of a database, the first backup of its new claim is still running."""
    with trio.move_on_after(_QUIET_SECONDS):
        while claims := due_first_backups(session.view, session.source, session.deps.clock.now()):
            await session.pause(f"waiting for the first backup of claim {claims[0]}", seconds=1)


def _uncopied_kinds(session: CloneSession) -> Iterator[str]:
    view = session.view
    for name, kind in {each.name: each for each in KindCatalog().served(view).kinds}.items():
        if name in clone.COPIED_KINDS or name in RECORD_KINDS:
            continue
        documents = (
            {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": codec.to_builtins(each.obj.metadata)}
            for each in view.stored_list(name, session.source)
        )
        permission = Attributes("list", kind.group, kind.plural, namespace=session.source)
        resource, may_list = (
            f"{kind.plural}.{kind.group}".rstrip("."),
            is_allowed(session.run.requester, permission, view),
        )
        if note := clone.describe_uncopied_kind(resource, documents, may_list=may_list):
            yield note


def _references_to_source(session: CloneSession, objects: list[Document]) -> Iterator[str]:
    for each in objects:
        if f".{session.source}.svc".encode() in msgspec.json.encode(each):
            name = f"{each['kind'].lower()}/{each['metadata']['name']}"
            yield f"{name} names a Service in {session.source}, which the copy cannot reach: use its short name"


def _own_namespace(session: CloneSession) -> Namespace | None:
    """The namespace of an earlier release's leader has an ordinary uid, so only its record identifies it."""
    operation, copy = session.run.operation, record.find_copy(session.view, session.copy)
    if (namespace := session.view.get(Namespace, "", session.copy)) is None:
        return None
    is_recorded = copy is not None and (copy.source, copy.operation) == (session.source, operation.name)
    return namespace if is_recorded or is_generated_for(namespace.metadata.uid, operation.obj.metadata.uid) else None


async def _create_namespace(session: CloneSession, options: clone.CloneOptions, plan: clone.ClonePlan) -> None:
    deps, parameters, operation = session.deps, session.parameters, session.run.operation
    source = session.view.get(Namespace, "", session.source)
    if not session.run.state(_State).has_data:
        await session.create(clone.copy_namespace(options, source.metadata.labels if source is not None else {}))
        await deps.store.read_barrier()
    if (namespace := _own_namespace(session)) is None:
        raise Conflict(f"namespace {session.copy} was created or deleted by someone else meanwhile")
    copy = NamespaceCopy(
        name=session.copy,
        uid=namespace.metadata.uid,
        source=session.source,
        operation=operation.name,
        created_at=namespace.metadata.creation_timestamp or to_seconds(deps.clock.now()),
        host=parameters.host,
        hosts=plan.hosts,
        urls=plan.urls,
        from_backup=parameters.from_backup,
        at=parameters.at or None,
        preview=parameters.preview,
        rehearsal=parameters.rehearsal or "",
    )
    await propose_steps(deps, lambda view: record.write_step(view, copy, deps.names.uid()))
    await deps.store.read_barrier()  # the requester's access to the copy may depend on the record


async def _wait_for_pods(session: CloneSession) -> list[str]:
    """Return the workloads that are not ready in time. That is no failure: they may need traffic to be opened."""
    await session.deps.store.read_barrier()
    deadline, stability = trio.current_time() + session.parameters.wait_seconds, StabilityWatch()
    while True:
        view = session.view
        stability.observe(view.list(Pod, session.copy))
        workloads: list[Deployment | StatefulSet] = [
            *view.list(Deployment, session.copy),
            *view.list(StatefulSet, session.copy),
        ]
        waiting = [
            f"{each.kind.lower()}/{each.metadata.name}"
            for each in workloads
            if (each.status.ready_replicas or 0) < (each.spec.replicas or 0)
            or not all(stability.is_stable(pod) for pod in pods_of(view, each) if is_active(pod))
        ]
        if workloads and not waiting:
            await session.pause("routing the Services to the pods")
            await session.deps.wait_for_rules(session.copy)
        if not waiting or trio.current_time() >= deadline:
            return waiting
        await session.pause(f"waiting for {waiting[0]}")


async def _finish(session: CloneSession, plan: clone.ClonePlan, not_ready: list[str]) -> None:
    deps, ttl = session.deps, session.parameters.ttl_seconds
    expires_at = to_seconds(deps.clock.now()) + dt.timedelta(seconds=ttl) if ttl else None

    def complete(view: View) -> TransactionStep:
        session.run.check_cancelled()
        if (copy := record.find_copy(view, session.copy)) is None:
            raise Conflict(f"namespace {session.copy} was deleted meanwhile")
        return record.write_step(view, replace(copy, is_complete=True, expires_at=expires_at), deps.names.uid())

    cron_jobs = [each["metadata"]["name"] for each in plan.objects if each["kind"] == "CronJob"]
    result = {"isNew": True, "hosts": plan.hosts, "cronJobs": cron_jobs, "notReady": not_ready, "expiresAt": expires_at}
    await session.run.succeed(result, complete)
