"""Run a managed database's server on a copy of its snapshot, so that its dump is of the same instant as the files.

The server reads files that a pod has written, so it runs in a pod too. It listens on no network address.
"""

from __future__ import annotations

import datetime as dt

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import owner_reference
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.growth import round_size, spare_disk_bytes
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.volume import LOCAL_CLASS
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import (
    CONTAINER,
    DATABASE_LABEL,
    VOLUME,
    Database,
    claim_volume,
    server_container,
)
from orchestr8.applications.databases.scratch import scratch_container, scratch_pod
from orchestr8.applications.databases.scripts import read_script
from orchestr8.applications.objects import Document
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.operations.progress import Progress
from orchestr8.master.storage import scratch
from orchestr8.master.storage.access.csi_access import current_user
from orchestr8.master.storage.access.streams import call_node, read_usage
from orchestr8.master.storage.backups.hook import audit_exec, run_silently
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.master.storage.transfer.restore import ClaimRestore
from orchestr8.rpc.methods.volumes import VOLUME_CLONE, CloneRequest
from orchestr8.util.names import is_generated_for

_LIFETIME = dt.timedelta(days=1)
_QUERY_SECONDS = 60.0
_INFIX = "-export-"
# Replication and scheduled events stay off, because they would take changes from the real server or make new ones.
_SERVERS = {
    POSTGRES: read_script("replay_wal.sh")
    + """rm -f "$PGDATA/postmaster.pid"; echo 'local all all trust' >/tmp/hba.conf
exec postgres -h '' -k /tmp -c hba_file=/tmp/hba.conf -c archive_mode=off -c max_logical_replication_workers=0 \
  -c max_worker_processes=0 -c autovacuum=off
""",
    "mariadb": """exec mariadbd --datadir=/data/mariadb --socket=/tmp/mariadb.sock --pid-file=/tmp/mariadb.pid \
  --skip-networking --skip-slave-start --event-scheduler=OFF
""",
}
_ONLY_ONE_DATABASE = {
    POSTGRES: """test 0 = "$(psql -XAt -U app -d app -c "select count(*) from pg_catalog.pg_database
  where datname not in ('app', 'postgres', 'template0', 'template1')")" """,
    "mariadb": """test 0 = "$(mariadb -S /tmp/mariadb.sock -u "$(id -un)" -Ne "select count(*)
  from information_schema.schemata
  where schema_name not in ('app', 'mysql', 'sys', 'information_schema', 'performance_schema')")" """,
}


class DatabaseCopy:
    """A temporary claim and pod with the same name. The database's claim owns both."""

    def __init__(self, deps: ApiDeps, requester: Identity, bound: BoundClaim, deployment: Document) -> None:
        database = Database.of(deployment)
        assert database is not None
        self._deps, self._requester, self._bound = deps, requester, bound
        self._deployment, self._database = deployment, database
        self._namespace, self._owner = bound.claim.metadata.namespace, owner_reference(bound.claim)
        self._name = f"{database.name}{_INFIX}{deps.names.suffix()}"
        self._client = ObjectClient.acting_as(deps, requester, owner_uid=self._owner.uid)

    @classmethod
    def of(cls, deps: ApiDeps, requester: Identity, bound: BoundClaim) -> DatabaseCopy | None:
        """Return None unless a database that has dumps runs on the claim."""
        meta = bound.claim.metadata
        stored = deps.store.view().get(Deployment, meta.namespace, meta.labels.get(DATABASE_LABEL, ""))
        database = Database.of(deployment := codec.to_builtins(stored)) if stored is not None else None
        has_dumps = database is not None and database.claim == meta.name and database.engine_name in _SERVERS
        return cls(deps, requester, bound, deployment) if has_dumps else None

    def running_server(self) -> Pod | None:
        """Return the database's own pod if it is ready."""
        pod = current_user(self._deps.store.view(), self._bound.claim)
        return pod if pod is not None and pod.is_ready else None

    async def start(self, snapshot: str, progress: Progress) -> Pod:
        """Return the pod once its server is ready."""
        if not snapshot:
            raise Conflict(f"database {self._database.name} has no snapshots, so it must run to be dumped: start it")
        await self._remove_abandoned()
        await self._copy(snapshot, progress)
        progress.step(f"starting a copy of database {self._database.name}")
        await self._create(self._pod())
        await self._deps.store.read_barrier()
        watch = scratch.PodProgress()
        while (pod := self._deps.store.view().get(Pod, self._namespace, self._name)) and not pod.has_finished:
            if pod.is_ready:
                return pod
            watch.check(pod)
            await trio.sleep(scratch.POLL_SECONDS)
        if pod is not None:
            watch.check(pod)
        raise Conflict(f"pod {self._name} has ended before database {self._database.name} was dumped")

    async def has_other_databases(self, pod: Pod) -> bool:
        """Return whether the server may have data that its dump lacks."""
        audit_exec(self._deps, self._requester.user, pod, f"exports/{self._namespace}")
        with trio.move_on_after(_QUERY_SECONDS):
            command = ("sh", "-ec", _ONLY_ONE_DATABASE[self._database.engine_name])
            return await run_silently(self._deps, pod, CONTAINER, command) != 0
        return True

    async def remove(self, name: str = "") -> None:
        name, view = name or self._name, self._deps.store.view()
        try:
            if (pod := view.get(Pod, self._namespace, name)) and self._is_own(pod):
                await scratch.delete_object(self._client, pod)
            if (claim := view.get(PersistentVolumeClaim, self._namespace, name)) and self._is_own(claim):
                await scratch.discard_claim(self._deps, self._client, claim, self._requester.user)
        except Orchestr8Error as error:
            get_logger().warning("cannot remove the copy of an exported database", claim=name, why=error.message)

    async def _remove_abandoned(self) -> None:
        cutoff = (self._deps.clock.now() - _LIFETIME).timestamp()
        for each in self._deps.store.view().list(PersistentVolumeClaim, self._namespace):
            if _INFIX in each.metadata.name and self._is_own(each) and each.metadata.created_seconds < cutoff:
                await self.remove(each.metadata.name)

    def _is_own(self, obj: Pod | PersistentVolumeClaim) -> bool:
        return is_generated_for(obj.metadata.uid, self._owner.uid)

    async def _copy(self, snapshot: str, progress: Progress) -> None:
        deps, node, volume = self._deps, self._bound.node, self._bound.volume.metadata.name
        progress.step(f"copying database {self._database.name}")
        used = (await read_usage(deps.sessions, node.metadata.name)).get(volume, 0)
        size = quantity.format_bytes(round_size(used * 5 // 4 + 1))
        if (spare := spare_disk_bytes(node)) is not None and spare < quantity.memory_bytes(size):
            raise Conflict(f"node {node.metadata.name} lacks {size} of spare disk space for a copy of the database")
        owners = [msgspec.to_builtins(self._owner)]
        metadata = {"name": self._name, "annotations": {backup_policy.ENABLED: "false"}, "ownerReferences": owners}
        resources = {"requests": {"storage": size}}
        spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": LOCAL_CLASS, "resources": resources}
        await self._create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
        await deps.store.read_barrier()
        restore = ClaimRestore(deps, self._namespace, self._name, self._requester)
        new = await restore.provisioned(restore.destination(node.metadata.name))
        if new.spec.claim_ref is None or not is_generated_for(new.spec.claim_ref.uid or "", self._owner.uid):
            raise Conflict(f"another client has replaced pvc/{self._name}")
        clone = CloneRequest(name=new.metadata.name, layout=layout_of(new), source=volume, snapshot=snapshot)
        await call_node(deps.sessions, node.metadata.name, VOLUME_CLONE, clone)

    def _pod(self) -> Document:
        database, server = self._database, server_container(self._deployment)
        script = _SERVERS[database.engine_name]
        container = scratch_container(self._deployment, database.engine, CONTAINER, database.image, script)
        container["env"] = server.get("env", [])
        container["readinessProbe"] = {"exec": {"command": list(database.engine.probe)}, "periodSeconds": 1}
        container["readinessProbe"]["timeoutSeconds"] = 5
        return scratch_pod(
            self._deployment,
            self._name,
            msgspec.to_builtins(self._owner),
            containers=[container],
            volumes=[claim_volume(VOLUME, self._name)],
            activeDeadlineSeconds=int(_LIFETIME.total_seconds()),
        )

    async def _create(self, document: Document) -> None:
        await self._client.create(self._client.target("v1", document["kind"], self._namespace, self._name), document)
