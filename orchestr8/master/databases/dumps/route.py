"""Serve the WebSockets below /orchestr8/v1/databases/NS/NAME.

GET import   query: replace, directory, and skip for each kind of statement to leave out
GET export   query: archive, for PostgreSQL's custom format, and pod, for a server on a copy of the data

A browser cannot read the response to a refused handshake, so only a missing permission is reported that way.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from orchestr8.api.access.rules import Attributes
from orchestr8.api.pods.pod import Pod
from orchestr8.applications.databases.dumps import scripts
from orchestr8.applications.databases.dumps.messages import Done, Failed
from orchestr8.applications.databases.engines import POSTGRES
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.errors import BadRequest, NotFound, TooManyRequests, Unavailable
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, ClientSocket, SocketResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.verbs.streams.pods import choose_subprotocol
from orchestr8.master.databases.dumps.connection import DumpConnection
from orchestr8.master.databases.dumps.importing import DumpImport, DumpOptions
from orchestr8.master.databases.dumps.pod_scripts import PROTOCOL, run_in_pod
from orchestr8.master.databases.dumps.streams import RunScript, Sink, no_input
from orchestr8.master.databases.lookup import find_database
from orchestr8.master.databases.restore_point import drop_restore_point, take_restore_point
from orchestr8.master.sleep.waking import wake

_IMPORTS, _IMPORTS_PER_NAMESPACE = 8, 2  # on one master, where each has up to two child processes
_importing: list[str] = []  # namespaces


def answer_dump(deps: ApiDeps, call: Call, namespace: str, name: str, verb: str) -> AnyResponse:
    may_execute = Attributes("create", "", "pods", subresource="exec", namespace=namespace)
    call.require(may_execute)
    # An import takes a restore point of the Deployment.
    call.require(
        Attributes("update" if verb == "import" else "get", "apps", "deployments", namespace=namespace, name=name)
    )
    query = call.request.query
    is_directory, replace, is_archive = query.flag("directory"), query.flag("replace"), query.flag("archive")

    async def transfer(client: DumpConnection) -> Done | Failed:
        await deps.store.read_barrier()
        deployment, database = find_database(deps, namespace, name)
        if database.engine_name == "valkey":
            raise BadRequest("only PostgreSQL and MariaDB have dumps")
        is_postgres = database.engine_name == POSTGRES
        copy = query.text("pod") if verb == "export" else ""
        if not copy:
            await wake(deps, namespace, name)
        run_script = partial(run_in_pod, call, _find_server(deps, namespace, name, copy))
        if verb == "export":
            return await export_dump(run_script, client.send_data, is_postgres, is_archive)
        options = DumpOptions(is_postgres, is_directory, replace, query.values("skip"))
        with _import_slot(namespace):
            work = DumpImport(options, client, run_script)
            result = await work.run(partial(take_restore_point, deps, deployment, database))
        if work.point and isinstance(result, Failed) and not result.may_have_changed:
            await drop_restore_point(deps, namespace, database, work.point)
        return result

    async def run(socket: ClientSocket) -> None:
        client = DumpConnection(socket)
        await client.serve(partial(transfer, client))

    return call.stream(SocketResponse(run, choose_subprotocol(call.request, [PROTOCOL], verb)), may_execute)


async def export_dump(run_script: RunScript, sink: Sink, is_postgres: bool, is_archive: bool) -> Done:
    script = scripts.EXPORT_POSTGRES if is_postgres else scripts.EXPORT_MARIADB
    await run_script(script, ["-Fc"] if is_archive else [], no_input, sink)
    return Done()


def _find_server(deps: ApiDeps, namespace: str, name: str, copy: str) -> Pod:
    if copy:
        if (found := deps.store.view().get(Pod, namespace, copy)) is None:
            raise NotFound(f"pod {copy[:80]} is gone")
        return found
    for pod in deps.store.view().list(Pod, namespace):
        if pod.metadata.labels.get(DATABASE_LABEL) == name and pod.is_ready and not pod.metadata.deletion_timestamp:
            return pod
    raise Unavailable(f"database {name} is not ready")


@contextmanager
def _import_slot(namespace: str) -> Iterator[None]:
    if len(_importing) >= _IMPORTS or _importing.count(namespace) >= _IMPORTS_PER_NAMESPACE:
        raise TooManyRequests("too many imports are running: try again when one has finished")
    _importing.append(namespace)
    try:
        yield
    finally:
        _importing.remove(namespace)
