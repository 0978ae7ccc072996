"""The steps that concern a release's databases."""

from __future__ import annotations

from dataclasses import dataclass
from shlex import quote

from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import LOCAL_CLASS
from orchestr8.api.well_known import RESTARTED_AT
from orchestr8.applications.boundary import Ref, outline_of
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.plan import object_key
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications import rollout
from orchestr8.master.applications.followers import other_workloads
from orchestr8.master.applications.state import ReleaseContext, ReleaseStep
from orchestr8.master.volume_rules.backup_target import read_target


class WaitForDatabases(ReleaseStep):
    def describe(self) -> str:
        return "wait for the databases that are starting"

    async def run(self, release: ReleaseContext) -> None:
        await rollout.wait_for_databases(release.session)


@dataclass(frozen=True)
class RestartClients(ReleaseStep):
    """Restart the workloads that still have the password of a deleted database of this name."""

    database: str

    def describe(self) -> str:
        return f"restart the clients of database/{self.database}"

    async def run(self, release: ReleaseContext) -> None:
        session = release.session
        started = str(session.run.operation.obj.metadata.creation_timestamp)  # a new leader restarts nothing twice
        patch = {"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT: started}}}}}
        for each in await other_workloads(session):
            if (key := object_key(each)) in (*release.state.restarted, ("Deployment", self.database)):
                continue
            if key[0] != "CronJob" and Ref("Secret", self.database) in outline_of(each).uses:
                try:
                    await session.client.request("PATCH", session.target(*key), patch, MERGE_PATCH)
                    session.print_change(key, "restarted, because the password is new")
                except RequestRejected as error:
                    client = Ref(*key)
                    command = f"orchestr8 rollout restart {quote(str(client))} -n {session.namespace}"
                    session.warn(f"{client} still has the old password: {error.message}. To restart it: {command}")


@dataclass(frozen=True)
class WarnAboutBackups(ReleaseStep):
    database: str

    def describe(self) -> str:
        return f"say how well database/{self.database} is protected"

    async def run(self, release: ReleaseContext) -> None:
        session = release.session
        deployment = await session.find("Deployment", self.database)
        if deployment is None or (database := Database.of(deployment)) is None:
            return
        if read_target(session.view) is None:
            session.warn(
                "the database is NOT backed up, because the cluster has no backup target. Its hourly backups "
                "start once you set one with `orchestr8 backup target set URL`"
            )
        claim = await session.get(PersistentVolumeClaim, database.claim)
        if claim is not None and claim.spec.storage_class_name == LOCAL_CLASS:
            session.warn(
                "the volume has no snapshots, so the database can return only to a backup, not to any second. To "
                f"fix that: orchestr8 volume move {quote(database.claim)} -n {session.namespace} --class disk "
                "--stop-pods"
            )
