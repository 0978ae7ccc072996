"""Serve /orchestr8/v1/databases. Every write is an API request with the caller's permissions.

GET  databases/NS                                   {engines, hasBackupTarget, archives}
POST databases/NS/NAME/upgrade   UpgradeParameters  start the operation and follow it (master/operations/route.py)
GET  databases/NS/NAME/users                        {users}: the applications and workloads that have its URL
GET  databases/NS/NAME/backups                      {backups, ranges}, after lines of progress
GET  databases/NS/NAME/import, .../export           WebSockets (dumps/route.py)
POST databases/NS/NAME/restore-point                {id}, which is empty if the database's volume has no snapshots
"""

from __future__ import annotations

from shlex import quote

import msgspec
from msgspec.structs import replace

from orchestr8.api.access.rbac import DEVELOPER_ROLE
from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import DATABASE_UPGRADE, OperationSpec
from orchestr8.api.validation import syntax
from orchestr8.applications.boundary import DATABASE, Ref, Scope
from orchestr8.applications.databases import objects
from orchestr8.applications.databases.engines import ENGINES, POSTGRES
from orchestr8.applications.objects import Document
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.databases.dumps.route import answer_dump
from orchestr8.master.databases.lookup import find_database
from orchestr8.master.databases.restore_point import take_restore_point
from orchestr8.master.databases.upgrade import UpgradeParameters
from orchestr8.master.operations.progress import progress_response
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.access.serving_nodes import node_serving
from orchestr8.master.storage.health.backups import claimed_volumes
from orchestr8.master.storage.recovery.history import database_claims, read_history
from orchestr8.master.volume_rules.backup_target import read_outage, read_target
from orchestr8.master.volume_rules.volume_backups import status_in

_NEWEST_VERSION = 99


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    match call.request.method, call.rest:
        case "GET", [namespace]:
            call.require(Attributes("list", "apps", "deployments", namespace=namespace))
            engines = {name: {"title": each.title, "version": each.version} for name, each in ENGINES.items()}
            target = read_target(view := deps.store.view())
            archives = {
                each.claim: replace(archive, error="")  # the error may name the target
                for each in claimed_volumes(view).values()
                if target and each.namespace == namespace and (archive := status_in(target, each.volume).archive)
            }
            backups = {"hasBackupTarget": target is not None, "isTargetUnreachable": read_outage(view) is not None}
            offline = [
                each.claim
                for each in claimed_volumes(view).values()
                if each.namespace == namespace and not ((node := node_serving(view, each.volume)) and node.is_ready)
            ]
            return json_response({"engines": engines, "archives": archives, "offlineClaims": offline, **backups})
        case "POST", [namespace, name, "upgrade"]:
            call.require(Attributes("update", "apps", "deployments", namespace=namespace, name=name))
            await deps.store.read_barrier()
            return _upgrade(deps, call, namespace, name, call.request.json(UpgradeParameters))
        case "GET", [namespace, name, "users"]:
            call.require(Attributes("list", "apps", "deployments", namespace=namespace))
            await deps.store.read_barrier()
            users = boundaries_in(deps.store.view(), namespace).other_users(Ref("Secret", name), Scope(DATABASE, name))
            return json_response({"users": [each._asdict() for each in users]})
        case "GET", [namespace, name, "backups"]:
            explanation = f"a database's backups need the role admin in namespace {namespace}, or {DEVELOPER_ROLE}"
            call.require(operation_permission("create", namespace), explanation)
            await deps.store.read_barrier()
            return _answer_backups(deps, call, namespace, find_database(deps, namespace, name)[1])
        case "GET", [namespace, name, ("import" | "export") as verb]:
            return answer_dump(deps, call, namespace, name, verb)
        case "POST", [namespace, name, "restore-point"]:  # the command line of 0.3.0 runs its imports itself
            call.require(Attributes("update", "apps", "deployments", namespace=namespace, name=name))
            await deps.store.read_barrier()
            return json_response({"id": await take_restore_point(deps, *find_database(deps, namespace, name))})
    raise NotFound(NO_SUCH_RESOURCE)


def _answer_backups(deps: ApiDeps, call: Call, namespace: str, database: objects.Database) -> AnyResponse:
    async def list_backups(_progress: object) -> Document:
        history = await read_history(deps, call.identity, namespace, database_claims(database))
        backups = [msgspec.to_builtins(each.backup) | {"claim": each.claim} for each in history.points()]
        return {"backups": backups, "ranges": history.ranges()}

    return call.stream(progress_response(list_backups), None)


def _upgrade(deps: ApiDeps, call: Call, namespace: str, name: str, parameters: UpgradeParameters) -> AnyResponse:
    def is_same(other: OperationSpec) -> bool:
        """The claim differs if the running upgrade has switched already."""
        return replace(other, parameters=other.parameters | {"claim": spec.parameters["claim"]}) == spec

    _, database = find_database(deps, namespace, name)
    if database.engine_name != POSTGRES:
        raise BadRequest(
            f"only PostgreSQL needs this command. Back up {name}, read {database.engine.title}'s upgrade notes, and "
            f"run: orchestr8 set image deploy/{quote(name)} -n {namespace} {objects.CONTAINER}=IMAGE"
        )
    if not objects.OLDEST_POSTGRES < parameters.version <= _NEWEST_VERSION:
        raise BadRequest(f"the version must be a major version above {objects.OLDEST_POSTGRES}, such as 18")
    if parameters.image and syntax.word(parameters.image):
        raise BadRequest("the image must be a name without spaces")
    spec = operation_spec(DATABASE_UPGRADE, f"deployment/{name}", replace(parameters, claim=database.claim))
    return start_operation(deps, call, namespace, spec, is_same=is_same)
