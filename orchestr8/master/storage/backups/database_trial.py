"""The second part of a database's trial restore: start its server on the restored data, and read that data.

The server is a user's program, so it runs in a pod of the claim's namespace, on a temporary claim.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from shlex import quote
from typing import TypeVar

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import owner_reference
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.growth import round_size, spare_disk_bytes
from orchestr8.api.storage.volume import LOCAL_CLASS
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.objects import DATABASE_LABEL, VOLUME, Database, claim_volume
from orchestr8.applications.databases.scratch import scratch_container, scratch_pod
from orchestr8.applications.objects import Document
from orchestr8.backup.restic.messages import BackupRecord, Repository
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.operations.progress import Progress
from orchestr8.master.operations.requested import is_transient
from orchestr8.master.storage import scratch
from orchestr8.master.storage.backups.hook import BACKUP_USER
from orchestr8.master.storage.backups.runner import ServerTrial
from orchestr8.master.storage.recovery.history import read_archive
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.master.storage.transfer.restore import ClaimRestore
from orchestr8.util.names import is_generated_for

_IDENTITY = Identity(BACKUP_USER, ("system:masters",))  # quotas and Pod Security still apply
_RUN_SECONDS, _POLL_SECONDS = 3_600, 0.5
_Scratch = TypeVar("_Scratch", Pod, PersistentVolumeClaim)


class _UnreadableArchive(BadRequest):
    """The node has just read the backup itself, so this fails the trial instead of leaving the database unchecked."""


async def try_server(
    deps: ApiDeps, progress: Progress, claim: PersistentVolumeClaim, node: str, source: tuple[Repository, BackupRecord]
) -> ServerTrial:
    """Raises BadRequest if the server fails on the data, and Unavailable if the trial is to be repeated."""
    namespace, name = claim.metadata.namespace, claim.metadata.labels.get(DATABASE_LABEL, "")
    if not name:
        return ServerTrial()
    stored = deps.store.view().get(Deployment, namespace, name)
    database = Database.of(deployment := codec.to_builtins(stored)) if stored is not None else None
    if database is None or database.claim != claim.metadata.name:
        return ServerTrial(obstacle="no database uses the claim")
    trial = _Trial(deps, claim, progress)
    try:
        await trial.clean_up()  # after a change of leader
        archive = await read_archive(deps, namespace, database.claim, [source[1]])
        backup = archive.newest_point(source[1]).backup
        await trial.restore(node, (source[0], backup))
        await trial.run(deployment, database)
    except _UnreadableArchive:
        raise
    except scratch.ContainerFailed as error:  # the log may quote data, and this message becomes an event
        raise BadRequest(
            f"{database.engine.title} cannot read the restored data: {error.message}. For its log: orchestr8 logs "
            f"{quote(trial.name)} -n {namespace} --deleted"
        ) from error
    except Orchestr8Error as error:
        if is_transient(error):
            raise Unavailable(error.message) from error
        return ServerTrial(obstacle=error.message)
    finally:
        with suppress(Orchestr8Error):
            await trial.clean_up()
    return ServerTrial(server=database.engine.title + (" replayed the archived WAL," if backup.replay else ""))


class _Trial:
    """``name`` is that of the temporary claim and pod. The database's claim owns both.

    An object of that name is left alone unless its uid shows that a leader has created it.
    """

    def __init__(self, deps: ApiDeps, claim: PersistentVolumeClaim, progress: Progress) -> None:
        self.name = f"{claim.metadata.name}-trial"
        self._deps, self._progress, self._namespace = deps, progress, claim.metadata.namespace
        self._client = ObjectClient.acting_as(deps, _IDENTITY, owner_uid=claim.metadata.uid)
        self._owner = owner_reference(claim)

    async def restore(self, node: str, source: tuple[Repository, BackupRecord]) -> None:
        deps, size = self._deps, round_size(source[1].size_bytes * 5 // 4 + 1)
        stored = deps.store.view().get(Node, "", node)
        if stored is not None and (spare := spare_disk_bytes(stored)) is not None and spare < size:
            raise Conflict(f"node {node} lacks {quantity.format_bytes(size)} of spare disk space")
        metadata = {"annotations": {backup_policy.ENABLED: "false"}, "ownerReferences": [self._owner_document()]}
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": LOCAL_CLASS,
            "resources": {"requests": {"storage": quantity.format_bytes(size)}},
        }
        kind = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
        await self._create(kind | {"metadata": {"name": self.name} | metadata, "spec": spec})
        await deps.store.read_barrier()
        restore = ClaimRestore(deps, self._namespace, self.name, _IDENTITY)
        to = restore.destination(node)
        volume = await restore.provisioned(to)
        if volume.spec.claim_ref is None or not is_generated_for(volume.spec.claim_ref.uid or "", self._owner.uid):
            raise Conflict(f"another client has replaced pvc/{self.name}")
        manager = VolumeDataManager(deps.store, deps.sessions, deps.clock, deps.names)
        try:
            await manager.restore_backup(volume, to, source, self._progress)
        except BadRequest as error:
            if source[1].replay is None:
                raise
            raise _UnreadableArchive(f"cannot restore the backup with its WAL: {error.message}") from error

    async def run(self, deployment: Document, database: Database) -> None:
        self._progress.step(f"starting {database.engine.title} on the restored data")
        container = scratch_container(deployment, database.engine, "trial", database.image, database.engine.check)
        fields = {"containers": [container], "volumes": [claim_volume(VOLUME, self.name)]}
        await self._create(
            scratch_pod(deployment, self.name, self._owner_document(), activeDeadlineSeconds=_RUN_SECONDS, **fields)
        )
        await scratch.wait_for_success(self._deps, self._namespace, self.name, partial(trio.sleep, _POLL_SECONDS))

    async def clean_up(self) -> None:
        await self._deps.store.read_barrier()
        if (pod := self._find_own(Pod)) is not None:
            await scratch.delete_object(self._client, pod)
        if (claim := self._find_own(PersistentVolumeClaim)) is not None:
            await scratch.discard_claim(self._deps, self._client, claim, _IDENTITY.user)
            if self._find_own(PersistentVolumeClaim) is not None:
                raise Unavailable(f"the claim {self.name} is still being deleted")

    def _find_own(self, cls: type[_Scratch]) -> _Scratch | None:
        found = self._deps.store.view().get(cls, self._namespace, self.name)
        return found if found is not None and is_generated_for(found.metadata.uid, self._owner.uid) else None

    def _owner_document(self) -> Document:
        return dict(msgspec.to_builtins(self._owner))

    async def _create(self, document: Document) -> None:
        target = self._client.target("v1", document["kind"], self._namespace, self.name)
        if self._deps.store.view().stored(*target.key) is not None:
            kind = "pod" if document["kind"] == "Pod" else "pvc"
            raise Conflict(f"{kind}/{self.name} already exists: delete it unless you need it")
        await self._client.create(target, document)
