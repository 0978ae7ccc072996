"""Create the claims of a copy, and fill them from production's volumes or from their backups.

A ``dataSource`` cannot cross namespaces, so the leader creates each volume as the binder would for such a claim. The
claim names that volume from the start, and therefore cannot bind to any other.
"""

from __future__ import annotations

import datetime as dt
import uuid
from collections.abc import Sequence
from contextlib import suppress
from shlex import quote

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata
from orchestr8.api.operation import CLAIM, NOTE, RESTORE, SUCCEEDED, WARNING, Operation, RestoreParameters
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.api.storage.replication import is_replicated_class, with_new_replication
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.applications.clone import SKIP, is_skipped
from orchestr8.applications.databases.engines import ENGINES, POSTGRES
from orchestr8.applications.databases.objects import CONTAINER, ENGINE_LABEL, Database
from orchestr8.applications.databases.upgrade import serving
from orchestr8.applications.objects import Document
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.clones.removal import SYSTEM_USER
from orchestr8.master.clones.session import CloneSession
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.operations.route import new_operation, operation_spec
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.policy.host_directories import access_problem
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.storage.access.csi_access import current_user
from orchestr8.master.storage.backups.hook import audit_exec, run_silently
from orchestr8.master.storage.provisioning.bindings import bound_volume
from orchestr8.master.storage.provisioning.new_volumes import choose_node, placed_on, provision_local_volume
from orchestr8.master.storage.recovery.history import database_on, read_history_at
from orchestr8.master.storage.snapshots.sources import CLONE_FROM, is_settled, volume_of_claim
from orchestr8.master.storage.transfer.sources import LATEST
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules.backup_target import read_target
from orchestr8.store.view import View

_BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"  # so that an export omits the volume's name
_FAILING_SECONDS = _CHECKPOINT_SECONDS = 60.0


async def with_earlier_versions(session: CloneSession, documents: list[Document], at: dt.datetime) -> list[Document]:
    """Give each database the claim and major version that it had. Raises Conflict for a gap in its archive."""
    found = {(each["kind"], each["metadata"]["name"]): each for each in documents}
    for deployment in (each for each in documents if each["kind"] == "Deployment"):
        if not (database := Database.of(deployment)) or not (claim := found.get((CLAIM, database.claim))):
            continue
        history = await read_history_at(session.deps, session.run.requester, session.source, database.claim, at)
        if not is_skipped(claim) and (name := history.claim_at(at)) != database.claim:
            earlier = database_on(session.view, session.source, database, name)
            found["Deployment", database.name] = serving(deployment, earlier)
            found[CLAIM, name] = found.pop((CLAIM, database.claim)) | {"metadata": claim["metadata"] | {"name": name}}
            session.present_claims[name] = database.claim
    return list(found.values())


def check_volumes(session: CloneSession, claims: Sequence[Document]) -> None:
    """Raise OperationFailed or Unavailable unless the data of every claim can be copied."""
    for claim in claims:
        if (volume := _original(session, claim)) is None:
            continue
        name = claim["metadata"]["name"]
        if problem := access_problem(session.view, volume):
            raise OperationFailed(
                problem, f"or skip it: orchestr8 annotate pvc/{quote(name)} -n {quote(session.source)} {SKIP}=true"
            )
        if session.parameters.from_backup:
            if read_target(session.view) is None and not session.parameters.at:
                raise OperationFailed("the cluster has no backup target", "omit --from-backup")
        elif not storage.is_locally_provisioned(volume):
            raise OperationFailed(
                f"claim {name} is on an NFS, CSI or static volume, whose data can be copied only from a backup",
                "use --from-backup, or start with an empty volume: "
                f"orchestr8 annotate pvc/{quote(name)} -n {quote(session.source)} {SKIP}=true",
            )
        elif (node := rules.node_holding(volume, session.view.list(Node))) is None or not node.is_ready:
            raise OperationFailed(
                f"node {storage.node_of(volume)}, which holds claim {name}, is not ready", "use --from-backup"
            )
        elif not is_settled(volume):
            raise Unavailable(f"the data of claim {name} is being moved or restored")


async def copy_volumes(session: CloneSession, claims: Sequence[Document]) -> None:
    """Return once every claim has its data. It can be repeated until the first pod starts."""
    check_volumes(session, claims)
    for claim in () if session.parameters.from_backup else claims:
        await _checkpoint(session, claim)
    filled, node = [], None
    for claim in claims:
        if (original := _original(session, claim)) is None:
            await session.create(claim)
            session.run.print(NOTE, f"Claim {claim['metadata']['name']} starts empty")
        else:
            node = await _provision(session, claim, original, node)
            filled.append(claim["metadata"]["name"])
    for name in filled:
        await _wait_until_bound(session, name)
        if session.parameters.from_backup:
            await _restore(session, name)


async def _checkpoint(session: CloneSession, claim: Document) -> None:
    """Have PostgreSQL write its tables. Each copy would otherwise replay its WAL, and so rewrite the shared data."""
    source = session.view.get(PersistentVolumeClaim, session.source, claim["metadata"]["name"])
    if source is None or source.metadata.labels.get(ENGINE_LABEL) != POSTGRES or is_skipped(claim):
        return
    if (pod := current_user(session.view, source)) is not None and pod.is_ready:
        audit_exec(session.deps, session.run.requester.user, pod, f"clones/{session.copy}")
        command = ("sh", "-ec", ENGINES[POSTGRES].admin_client, "sh", "-Xc", "checkpoint")
        with trio.move_on_after(_CHECKPOINT_SECONDS), suppress(Orchestr8Error):  # the copy is right without it
            await run_silently(session.deps, pod, CONTAINER, command)


def _original(session: CloneSession, claim: Document) -> PersistentVolume | None:
    """Return production's volume, or None if the copy starts empty."""
    name = claim["metadata"]["name"]
    volume = volume_of_claim(session.view, session.source, session.present_claims.get(name, name))
    if isinstance(volume, str) or is_skipped(claim):
        return None
    is_unused = storage.is_locally_provisioned(volume) and storage.DIRECTORY_CREATED not in volume.metadata.annotations
    return None if is_unused and not _has_users(session, claim) else volume


def _has_users(session: CloneSession, claim: Document) -> bool:
    """A node reports a new directory only after the first pod has started, which may have written already."""
    return any(uses_claim(pod, claim["metadata"]["name"]) for pod in session.view.list(Pod, session.source))


async def _provision(session: CloneSession, document: Document, original: PersistentVolume, last: Node | None) -> Node:
    """Create a claim and its volume, and return the volume's node. ``last`` is the node of the previous volume."""
    name, is_live = document["metadata"]["name"], not session.parameters.from_backup
    volume_name = f"pvc-{uuid.uuid5(uuid.NAMESPACE_OID, f'{session.run.operation.obj.metadata.uid}/{name}')}"
    document["spec"]["volumeName"] = volume_name
    document["metadata"]["annotations"][_BY_CONTROLLER] = "yes"
    requests = document["spec"]["resources"]["requests"]
    if storage.is_locally_provisioned(original):  # it may have grown
        size = max(rules.capacity_bytes(original), quantity.memory_bytes(requests["storage"]))
        requests["storage"] = quantity.format_bytes(size)
    await session.create(document)
    await session.deps.store.read_barrier()
    view, claim = session.view, _claim(session, name)
    nodes = [each for each in view.list(Node) if each.is_ready]
    existing = view.get(PersistentVolume, "", volume_name)
    if existing is not None and (node := rules.node_holding(existing, view.list(Node))) is not None:
        return node
    storage_class = view.get(StorageClass, "", storage.class_of(claim) or "")
    if storage_class is None or not rules.is_local(storage_class) or claim.spec.volume_name != volume_name:
        raise OperationFailed(f"claim {name} was changed while it was being copied")
    # Volumes that share a pod must share a node.
    wanted = rules.node_holding(original, nodes) or (None if is_live else last or nodes)
    if not wanted:
        raise Unavailable(f"no node is ready for claim {name}")
    if isinstance(chosen := choose_node(claim, storage_class, wanted, view.list(PersistentVolume)), str):
        raise OperationFailed(f"cannot copy claim {name}: {chosen}")
    volume = placed_on(with_metadata(provision_local_volume(claim, storage_class, chosen), name=volume_name), chosen)
    if is_replicated_class(storage_class):
        volume = with_new_replication(volume, chosen.metadata.name, view.revision)
    if is_live:
        marks = {CLONE_FROM: original.metadata.name, storage.DIRECTORY_CREATED: "yes"}
        volume = with_metadata(volume, annotations=volume.metadata.annotations | marks)
    client = ObjectClient.acting_as(session.deps, SYSTEM_USER)
    bound = codec.to_builtins(bound_volume(volume, claim, session.deps.clock.now()))
    await client.create(client.target("v1", "PersistentVolume", "", ""), bound)
    await session.deps.store.read_barrier()
    return chosen


def _claim(session: CloneSession, name: str) -> PersistentVolumeClaim:
    claim = session.view.get(PersistentVolumeClaim, session.copy, name)
    if claim is None or claim.metadata.deletion_timestamp is not None:
        raise OperationFailed(f"claim {name} was deleted while it was being copied")
    return claim


async def _wait_until_bound(session: CloneSession, name: str) -> None:
    """The leader retries a failed copy for ever and reports only events, so give up a while after the first one."""
    deadline = None
    while _claim(session, name).status.phase != "Bound":
        if failures := _warnings(session, name, "ProvisioningFailed"):
            deadline = deadline or trio.current_time() + _FAILING_SECONDS
            if trio.current_time() >= deadline:
                raise OperationFailed(f"claim {name}: {failures[-1].message}", "use --from-backup")
        await session.pause(f"copying claim {name}")
    session.run.print(
        WARNING, *(f"{name}: {each.message}" for each in _warnings(session, name, "ProvisioningSucceeded"))
    )


def _warnings(session: CloneSession, claim: str, reason: str) -> list[Event]:
    events = session.view.list(Event, session.copy)
    return [
        each for each in events if (each.involved_object.name, each.type, each.reason) == (claim, "Warning", reason)
    ]


async def _restore(session: CloneSession, name: str) -> None:
    """Run an ordinary Restore in the copy, which checks the requester's access to the backups and only reads them."""

    at = session.parameters.at or None

    def find(view: View) -> Operation | None:
        operations = (each for each in operations_in(view, session.copy) if not each.is_automatic)
        return next((each for each in operations if (each.spec.type, each.spec.target) == (RESTORE, name)), None)

    def start(view: View) -> TransactionStep | None:
        if find(view) is not None:
            return None
        spec = operation_spec(RESTORE, name, RestoreParameters(LATEST, f"{session.source}/{name}", at=at))
        new = new_operation(session.deps, view, session.run.requester, session.copy, spec).obj
        return TransactionStep((unchanged(new),), (put(new),))

    await propose_steps(session.deps, start)
    await session.deps.store.read_barrier()
    while (operation := find(session.view)) is not None and not operation.is_finished:
        await session.pause(f"restoring claim {name}")
    if operation is None or operation.status.phase != SUCCEEDED:
        cause = operation.status.message if operation is not None else "its operation was deleted"
        hint = (
            f"orchestr8 volume backup {quote(name)} -n {quote(session.source)}  # then clone again; or omit "
            "--from-backup"
        )
        raise OperationFailed(f"cannot restore claim {name}: {cause}", "" if at else hint)
    if changed := msgspec.convert(operation.status.result.get("changed", {}), FileNotes):
        session.run.print(WARNING, f"{name} may be inconsistent: {changed.describe()} changed during its backup")
    if at:
        restored = dt.datetime.fromisoformat(operation.status.result["at"]).astimezone(at.tzinfo)
        session.run.print(NOTE, f"Restored {name} as of {restored:%F %T%z}: {operation.status.result['note']}")
        return
    session.run.print(NOTE, f"Restored {name} from its backup of {operation.status.result['at']}")
