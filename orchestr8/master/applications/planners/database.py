"""Plan the databases of `database create` and of a Compose file."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.storage.volume import LOCAL_CLASS
from orchestr8.api.well_known import RESTARTED_AT
from orchestr8.applications.boundary import Ref, outline_of
from orchestr8.applications.databases import objects as databases
from orchestr8.applications.databases.objects import database_objects, object_names
from orchestr8.applications.plan import PlannedWorkload, ReleasePlan, object_key
from orchestr8.applications.update import CLAIM
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.followers import other_workloads
from orchestr8.master.applications.planners.base import Planner, PlannerInputs
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState
from orchestr8.master.clones.record import find_copy, find_production
from orchestr8.master.clones.released_objects import adjust_for_copy
from orchestr8.master.volume_rules.backup_target import read_target

_PASSWORD_BYTES = 24


class DatabasePlanner(Planner):
    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        random = self.api.deps.names.random_bytes(32).hex()  # also in a preview, because users apply its Secret
        self.inputs = replace(self.inputs, databases=list(filter(None, [self.request.database])), random=random)
        return await self.plan()

    async def plan(self) -> ReleasePlan:
        return await with_databases(self.api, ReleasePlan(), self.inputs)


async def with_databases(api: RequesterApi, plan: ReleasePlan, inputs: PlannerInputs) -> ReleasePlan:
    """Return the plan with the databases before its other workloads. Raises Conflict and Invalid."""
    for each in reversed(inputs.databases):
        databases.check_request(request := replace(each, namespace=api.namespace))
        if inputs.project and find_copy(api.view, api.namespace):
            request = replace(request, storage_class="")  # the clone has replaced a class that is not on a node's disk
        live = await api.find_each(object_names(request, await api.find("Deployment", request.name)))
        objects = database_objects(request, live, inputs.secret(request.name)[:_PASSWORD_BYTES].hex())
        *others, deployment = (
            adjust_for_copy(api.view, api.namespace, objects) if inputs.project and not live else objects
        )
        plan = replace(
            plan,
            shared=[*others, *plan.shared],
            workloads=[PlannedWorkload(title=request.name, objects=[deployment]), *plan.workloads],
            live=plan.live | {object_key(each): each for each in live.values()},
        )
    return plan


async def restart_clients(session: ReleaseSession, name: str, state: ReleaseState) -> None:
    """Restart the workloads that still have the password of a deleted database of this name."""
    started = str(session.run.operation.obj.metadata.creation_timestamp)  # so that a new leader restarts nothing twice
    patch = {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: started}}}}}
    for each in await other_workloads(session) if ("Secret", name) in state.created else ():
        if (key := object_key(each)) in state.restarted or key[0] == "CronJob":
            continue
        if key != ("Deployment", name) and Ref("Secret", name) in outline_of(each).uses:
            client = Ref(*key)
            try:
                await session.client.request("PATCH", session.target(*key), patch, MERGE_PATCH)
                session.print_change(key, "restarted, because the password is new")
            except RequestRejected as error:
                command = f"orchestr8 rollout restart {client} -n {session.namespace}"
                session.warn(f"{client} still has the old password: {error.message}. To restart it: {command}")


async def warn_about_database(session: ReleaseSession, name: str, state: ReleaseState) -> None:
    """Say how well a ready database is protected. A project says so only once, and its previews never."""
    deployment, namespace = await session.find("Deployment", name), session.namespace
    if deployment is None or (database := databases.Database.of(deployment)) is None:
        return
    if state.project and (("Deployment", name) not in state.created or find_production(session.view, namespace)):
        return
    if read_target(session.view) is None:
        session.warn(
            "the database is NOT backed up, because the cluster has no backup target. Its hourly backups "
            "start once you set one with `orchestr8 backup target set URL`"
        )
    claim = await session.find(CLAIM, database.claim)
    if claim is not None and claim["spec"].get("storageClassName") == LOCAL_CLASS:
        session.warn(
            "the volume has no snapshots, so backups pause the database, and it can return only to a backup. "
            f"To fix that: orchestr8 volume move {database.claim} -n {namespace} --class disk --stop-pods"
        )
