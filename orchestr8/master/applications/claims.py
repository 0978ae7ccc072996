"""Keep a release from starting pods on the wrong data, and give a new claim the data of a deleted one."""

from __future__ import annotations

import copy
import dataclasses
import shlex
from collections.abc import Collection, Sequence
from urllib.parse import urlencode

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.operation import BAD_OPTION, EARLIER_DATA, NOTE, RESTORE, TIMED_OUT, WORK_FAILED, RestoreParameters
from orchestr8.api.storage.claim import DISCARDED_BY_DOWN, PersistentVolumeClaim
from orchestr8.api.storage.host_directory import HAS_FILES
from orchestr8.api.storage.trash_messages import UNDELETE_ENTRY
from orchestr8.api.storage.volume import AWAITS_RESTORE
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import COPY_STATE, USED
from orchestr8.applications.databases.objects import DATABASE_LABEL, check_no_claim, older_postgres_claims
from orchestr8.applications.objects import APPLICATION_LABEL, Document, set_annotation
from orchestr8.applications.plan import object_key
from orchestr8.applications.update import CLAIM, check_not_deleted
from orchestr8.errors import Conflict, Forbidden
from orchestr8.master.access.operation_requests import operation_permission, unfinished_requests
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request, Response
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.operations.arbiter import is_holder
from orchestr8.master.operations.objects import find_operation
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.operations.route import operation_spec, start_child
from orchestr8.master.storage.health.deleted_claims import EarlierData
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.master.storage.trash.earlier_data import EarlierDataSearch, find_earlier_data
from orchestr8.store.command import Key
from orchestr8.util.names import is_generated_for

_START_EMPTY = "`--deleted-data ignore` to start empty"
_UNDELETE_SECONDS, _RECONNECT_SECONDS = 60.0, 20.0


async def check_claims(
    api: RequesterApi,
    new: Sequence[PersistentVolumeClaim],
    used: Collection[str],
    choice: str,
    versioned: Collection[str] = (),
    *,
    respects_discards: bool = False,
) -> dict[str, EarlierData]:
    """Refuse a plan that endangers data, and return the data that each of its ``new`` claims is to get.

    ``used`` names the claims that the plan mounts, and ``versioned`` the databases whose version the user has chosen.
    With ``respects_discards``, a claim that `compose down -v` has deleted starts afresh.
    """
    existing = {name: claim for name in sorted(used) if (claim := await api.get(PersistentVolumeClaim, name))}
    _check_copied(api.namespace, {name: _annotation(claim, COPY_STATE) for name, claim in existing.items()})
    running = filter(is_holder, unfinished_requests(api.view, api.namespace))
    restoring = {each.spec.target for each in running if each.spec.type == RESTORE}
    for name, claim in existing.items():
        check_not_deleted(codec.to_builtins(claim))
        if name not in restoring:  # otherwise this is a preview, and the release will wait
            _check_restored(claim, "its restore has not finished", Conflict.code)
        if choice == "restore":
            await _warn_not_restored(api, name)
    for name in sorted({*used} - existing.keys() - {each.metadata.name for each in new}):
        await _check_not_lost(api, name)
    found: dict[str, list[EarlierData]] = {}
    for claim in new:
        name, database = claim.metadata.name, claim.metadata.labels.get(DATABASE_LABEL)
        if database:
            check_no_claim(database, await api.list_objects(CLAIM, labelSelector=f"{DATABASE_LABEL}={database}"))
        if _annotation(claim, HAS_FILES):
            continue
        if choice == "ignore" or (choice != "restore" and respects_discards and await _was_discarded(api, name)):
            continue
        await _check_not_misnamed(api, claim)
        if places := await _find_for_new_claim(api, name, choice):
            found[name] = places
        elif database and database not in versioned:
            await _check_no_other_version(api, database, name)
    return _choose(api, found, choice)


async def _check_not_misnamed(api: RequesterApi, claim: PersistentVolumeClaim) -> None:
    """`--volume NAME:PATH` names a volume within the application, but a user may expect it to mount that claim."""
    name, namespace = claim.metadata.name, api.namespace
    meant = name.removeprefix(f"{claim.metadata.labels.get(APPLICATION_LABEL)}-")
    other = await api.get(PersistentVolumeClaim, meant) if meant != name and "-" in meant else None
    if other is not None and (owner := other.metadata.labels.get(APPLICATION_LABEL)):
        save = f"orchestr8 volume backup {shlex.quote(meant)} -n {namespace} -o {shlex.quote(f'{meant}.tar')}"
        load = f"orchestr8 volume restore {shlex.quote(name)} {shlex.quote(f'{meant}.tar')} -n {namespace}"
        raise OperationFailed(
            f"nothing was deployed, because the new claim {name} would start empty: {meant} belongs to {owner}",
            f"to use that data, deploy with `--name {shlex.quote(owner)}`. To copy it, run `{save}`, deploy with "
            f"`--deleted-data ignore`, and run `{load}`",
            BAD_OPTION,
        )


async def _find_deleted(api: RequesterApi, name: str) -> PersistentVolumeClaim | None:
    """Return the last claim with this name as it was deleted, or None if the history has none."""
    history = api.deps.history
    json = await history.deleted_version(Key(CLAIM, api.namespace, name)) if history is not None else b""
    return msgspec.json.decode(json, type=PersistentVolumeClaim) if json else None


async def _was_discarded(api: RequesterApi, name: str) -> bool:
    claim = await _find_deleted(api, name)
    return bool(claim and _annotation(claim, DISCARDED_BY_DOWN) == claim.metadata.uid)


def _choose(api: RequesterApi, found: dict[str, list[EarlierData]], choice: str) -> dict[str, EarlierData]:
    if found and choice == "refuse":
        subject = f"claim{'s' * (len(found) > 1)} {', '.join(found)}"
        lines = [f"nothing was deployed, because the {subject} would start empty."]
        for name, places in found.items():
            lines += [f"The data of a deleted claim {name} is in:", *(f"  {each.description}" for each in places)]
        hint = f"add `--deleted-data restore` to use the data listed first, or {_START_EMPTY}"
        raise OperationFailed("\n".join(lines), hint, EARLIER_DATA)
    for name, (best, *_) in found.items():
        if choice == "warn":
            advice = f". To restore it: {_restore_command(api.namespace, name, best.source)}" if best.source else ""
            api.warn(f"claim {name} starts empty, but the data of an earlier claim is in {best.description}{advice}")
        elif not best.volume:
            _check_may_restore(api, name)
    return {name: places[0] for name, places in found.items() if choice == "restore"}


async def _find_for_new_claim(api: RequesterApi, name: str, choice: str) -> list[EarlierData]:
    search = await _search(api, name, retry_seconds=0.0 if choice == "warn" else _RECONNECT_SECONDS)
    if search.unread:
        problem = f"cannot read {' or '.join(search.unread)}, which may have the data of an earlier claim {name}"
        had_data = choice == "refuse" and (deleted := await _find_deleted(api, name)) and deleted.spec.volume_name
        if (choice == "restore" or had_data) and not search.found:
            raise OperationFailed(problem, f"see `orchestr8 status` and deploy again, or use {_START_EMPTY}")
        api.warn(problem)
    return search.found


async def _search(
    api: RequesterApi, name: str, *, with_backups: bool = True, retry_seconds: float = 0.0
) -> EarlierDataSearch:
    """Find nothing for a claim that the API will reject. Its name would become a path in the backup target."""
    may_create = api.may(Attributes("create", "", "persistentvolumeclaims", namespace=api.namespace))
    if syntax.subdomain(name) or not may_create:
        return EarlierDataSearch([], [])
    return await find_earlier_data(
        api.deps, api.may, (api.namespace, name), with_backups=with_backups, retry_seconds=retry_seconds
    )


def _check_copied(namespace: str, states: dict[str, str]) -> None:
    """Refuse partial or outdated copies of Docker volumes."""
    if names := [name for name, state in states.items() if state]:
        hint = f"run `orchestr8 compose up --from-docker -n {namespace}` again, or discard the copy: "
        hint += f"orchestr8 delete pvc {shlex.join(names)} -n {namespace}"
        if used := [name for name in names if states[name] == USED]:
            save = f"orchestr8 volume backup {shlex.quote(used[0])} -n {namespace} -o {shlex.quote(used[0])}.tar"
            hint = f"{', '.join(used)} may have writes that Docker lacks, so first save each with `{save}`. Then {hint}"
        message = f"the move from Docker is not finished, so the data in {', '.join(names)} is incomplete or outdated"
        raise OperationFailed(message, hint, Conflict.code)


def _check_restored(claim: PersistentVolumeClaim, cause: str, reason: str) -> None:
    if source := _annotation(claim, AWAITS_RESTORE):
        name, namespace = claim.metadata.name, claim.metadata.namespace
        restore, delete = (
            _restore_command(namespace, name, source),
            f"orchestr8 delete pvc {shlex.quote(name)} -n {namespace}",
        )
        hint = f"run `{restore}`, or discard the empty claim with `{delete}`. Then deploy again"
        raise OperationFailed(f"the claim {name} has no data, because {cause}", hint, reason)


async def _check_not_lost(api: RequesterApi, name: str) -> None:
    """A workload still mounts a claim that the plan does not create, so its pods would wait until the timeout."""
    for place in (await _search(api, name)).found:
        raise OperationFailed(
            f"nothing was deployed, because the claim {name} was deleted. Its data is in {place.description}",
            f"bring it back with `orchestr8 revert pvc/{shlex.quote(name)} -n {api.namespace}`, or deploy with its "
            "--volume again",
            Conflict.code,
        )


async def _warn_not_restored(api: RequesterApi, name: str) -> None:
    if place := next((each for each in (await _search(api, name)).found if each.source), None):
        api.warn(
            f"nothing was restored, because the claim {name} exists and keeps its data. To replace it with the data "
            f"in {place.description}, run: {_restore_command(api.namespace, name, place.source)}"
        )


async def _check_no_other_version(api: RequesterApi, database: str, claim: str) -> None:
    for version, other in older_postgres_claims(database, claim).items():
        for place in (await _search(api, other, with_backups=False)).found:
            raise OperationFailed(
                f"nothing was created, because {claim} would start empty, and the data of an earlier database "
                f"{database} with PostgreSQL {version} is in {place.description}",
                f"add `--version {version:d} --deleted-data restore` to use it, or {_START_EMPTY}",
                BAD_OPTION,
            )


def _check_may_restore(api: RequesterApi, name: str) -> None:
    if not api.may(operation_permission("create", api.namespace)):
        raise Forbidden(
            f"restoring the claim {name} needs the role admin in namespace {api.namespace}, or `create` on operations"
        )


async def create_with_data(session: ReleaseSession, claim: Document, data: EarlierData) -> None:
    """Create the claim with its earlier data, or resume that. It admits no pod until it has the data."""
    _, name = object_key(claim)
    if await session.find(CLAIM, name) is None and not (data.volume and await _revert(session, name, data.volume)):
        if not data.source:
            hint = f"see `orchestr8 volume list`, or add {_START_EMPTY}"
            raise OperationFailed(f"cannot revert the claim {name}, whose data is still in {data.description}", hint)
        _check_may_restore(session, name)
        set_annotation(waiting := copy.deepcopy(claim), AWAITS_RESTORE, data.source)
        await session.write(waiting)
    live = await _read_claim(session, name)
    if data.volume and live.spec.volume_name == data.volume:
        await _wait_until_undeleted(session, name)
    elif is_generated_for(live.metadata.uid, session.run.operation.obj.metadata.uid):
        if _annotation(live, AWAITS_RESTORE):
            await _restore(session, name, data.source)
    else:
        raise Conflict(
            f"another client has created the claim {name}, so the data in {data.description} was not restored"
        )
    session.run.print(NOTE, f"persistentvolumeclaim/{name} restored from {data.description}")


async def _revert(session: ReleaseSession, name: str, volume: str) -> bool:
    """Revert the claim if the history has it with this volume. Unlike a restore, that keeps its class and size."""
    handler = ApiHandler(dataclasses.replace(session.deps, verifier=lambda *_: session.identity))

    async def request(method: str, **query: str) -> Document:
        query |= {"resource": "persistentvolumeclaims", "namespace": session.namespace, "name": name}
        path, headers = "/orchestr8/v1/history/revert", {"authorization": "Bearer known"}
        response = await handler.handle(Request(method, path, Query.parse(urlencode(query)), headers, b""), inner=True)
        assert isinstance(response, Response)
        if response.status >= 400:
            raise RequestRejected(response)
        return dict(msgspec.json.decode(response.body))

    try:
        plan = await request("GET")
    except RequestRejected as error:
        if error.status not in (404, 409):
            raise
        return False
    reverted = "".join(step["after"] for step in plan["steps"])
    if f"volumeName: {volume}\n" not in reverted or any(step["problem"] for step in plan["steps"]):
        return False
    if f"{COPY_STATE}:" in reverted:
        hint = f"run `orchestr8 compose up --from-docker -n {session.namespace}` again, or add {_START_EMPTY}"
        raise OperationFailed(f"the deleted claim {name} is an unfinished copy of a Docker volume", hint, Conflict.code)
    for step in (await request("POST", plan=plan["plan"]))["steps"]:
        if step["problem"]:
            raise OperationFailed(
                f"cannot revert the claim {name}: {step['problem']}", "fix the cause and deploy again"
            )
    return True


async def _wait_until_undeleted(session: ReleaseSession, name: str) -> None:
    session.start_timeout(_UNDELETE_SECONDS)
    while not (volume := present_volume(session.view, session.namespace, name)) or (
        UNDELETE_ENTRY in volume.metadata.annotations
    ):
        if session.is_overdue:
            hint = f"orchestr8 why pvc/{shlex.quote(name)} -n {session.namespace}"
            raise OperationFailed(f"the claim {name} is still waiting for its deleted data", hint, TIMED_OUT)
        await session.pause(f"restoring claim {name}")


async def _restore(session: ReleaseSession, name: str, source: str) -> None:
    """Run an ordinary Restore, which checks the requester's access to the data and has its own retries and undo."""
    child = await start_child(session.run, operation_spec(RESTORE, name, RestoreParameters(source)))
    session.run.print(NOTE, f"Operation {child} restores claim {name}. It continues if this release is cancelled.")
    while (operation := find_operation(session.view, session.namespace, child)) and not operation.is_finished:
        await session.pause(f"restoring claim {name} {operation.status.progress}".rstrip())
    cause = f"its restore failed: {operation.status.message if operation else 'the operation was deleted'}"
    _check_restored(await _read_claim(session, name), cause, WORK_FAILED)


async def _read_claim(api: RequesterApi, name: str) -> PersistentVolumeClaim:
    return as_type(PersistentVolumeClaim, await api.client.request("GET", api.target(CLAIM, name)))


def _restore_command(namespace: str, claim: str, source: str) -> str:
    return f"orchestr8 volume restore {shlex.quote(claim)} -n {namespace} --from {shlex.quote(source)}"


def _annotation(claim: PersistentVolumeClaim, key: str) -> str:
    return claim.metadata.annotations.get(key, "")
