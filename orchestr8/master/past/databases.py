"""Choose what a database returns to when it goes back alone. That may be the claim of another major version."""

from __future__ import annotations

from shlex import quote

from orchestr8.api.encoding import codec
from orchestr8.api.operation import BACKUP_PREFIX, RestoreParameters, RewindParameters
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import AUTO_GROW, SOURCE_MARK
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.errors import BadRequest, Conflict, Forbidden, NotFound
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.past.scope import RewindSubject
from orchestr8.master.storage.health.backups import backup_remedy
from orchestr8.master.storage.recovery.choice import ClaimVersions, DataMoment, EarlierClaimData
from orchestr8.master.storage.recovery.history import database_claims, database_on, read_history, read_history_at
from orchestr8.master.storage.recovery.versions import read_versions
from orchestr8.master.storage.transfer.restore import ClaimRestore
from orchestr8.master.storage.transfer.sources import LATEST, present_volume


def find_database(subject: RewindSubject) -> Database:
    database = Database.of(codec.to_builtins(subject.workloads[0])) if subject.workloads else None
    if database is None:
        raise NotFound(f"there is no database {subject.scope.name} in namespace {subject.namespace}")
    return database


async def choose_backup(api: RequesterApi, database: Database, to: str) -> EarlierClaimData:
    """Return a backup of any of the database's major versions, or the latest of the present one."""
    namespace, source = api.namespace, to.removeprefix(BACKUP_PREFIX)
    if not api.may(operation_permission("create", namespace)):
        raise Forbidden(f"a database's backups need the role admin in namespace {namespace}, or `create` on operations")
    if source == LATEST:
        restore = ClaimRestore(api.deps, namespace, database.claim, api.identity)
        data, note = await restore.choose(RestoreParameters(LATEST), None)
        api.warn(*[note] if note and data.record and not data.record.replay else ())
    else:
        history = await read_history(api.deps, api.identity, namespace, database_claims(database))
        if (point := next((each for each in history.points() if each.backup.id == source), None)) is None:
            command = f"orchestr8 database list-backups {quote(database.name)} -n {namespace}"
            raise NotFound(f'database {database.name} has no backup "{source}": see `{command}`')
        data = EarlierClaimData.of_backup(point)
    return data


def warn_of_damage(api: RequesterApi, data: EarlierClaimData) -> None:
    if (backup := data.record) is None:
        return
    if backup.corrupt:
        api.warn(f"backup {backup.id} has a corrupt database: {backup.corrupt.describe()}")
    if backup.changed:
        claim = api.view.get(PersistentVolumeClaim, api.namespace, data.claim)
        remedy = backup_remedy(backup, claim, present_volume(api.view, api.namespace, data.claim))
        advice = f". For later backups: {remedy}" if remedy else ""
        api.warn(f"backup {backup.id} may be inconsistent: {backup.changed.describe()} changed during the copy{advice}")


async def versions_at(
    api: RequesterApi, database: Database, moment: DataMoment, present: ClaimVersions
) -> ClaimVersions:
    """Return the versions of the claim that the database used at a time."""
    if not present.needs_target(moment):
        return present
    history = await read_history_at(api.deps, api.identity, api.namespace, database.claim, moment.at)
    claim = history.claim_at(moment.at)
    is_present = claim == database.claim or present.stored_before(moment.at)
    if is_present and not ((exact := history.replay_until(moment.at)) and exact.claim != database.claim):
        return present._replace(target=history)
    return (await read_versions(api.deps, api.namespace, [claim]))[claim]._replace(target=history)


def switched_database(
    api: RequesterApi, subject: RewindSubject, claim: str, parameters: RewindParameters
) -> Database | None:
    """Return the database as it must be to read the claim, or None if it uses that claim already."""
    database, deployment = find_database(subject), subject.workloads[0]
    if claim == database.claim:
        return None
    if parameters.image and syntax.word(parameters.image):
        raise BadRequest("image: must be a name without spaces")
    if SOURCE_MARK in deployment.metadata.annotations:
        raise Conflict("the database cannot switch claims while a git source manages it")
    return database_on(api.view, api.namespace, database, claim, parameters.image)


def claim_like(other: Document, name: str) -> Document:
    """Return a new claim with the class, size and settings of another one."""
    settings = (backup_policy.ENABLED, AUTO_GROW)  # the prefixes of the related annotations too
    annotations = {key: value for key, value in annotations_of(other).items() if key.startswith(settings)}
    metadata = {"name": name, "labels": other["metadata"].get("labels", {}), "annotations": annotations}
    spec = {field: other["spec"].get(field) for field in ("accessModes", "storageClassName", "resources")}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
