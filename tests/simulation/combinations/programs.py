"""Models of the programs in the containers: an application, its release command, and PostgreSQL with its scripts.

A volume holds lines. The application's volume has one for each write. A database has ``version N``, ``column APP NAME``
and ``row APP WRITE``, and ``closed`` while it rejects every client.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio

from orchestr8.api.network.request_holds import DORMANT
from orchestr8.applications import c_library
from orchestr8.applications.databases import upgrade
from orchestr8.applications.databases.objects import CONTAINER
from orchestr8.worker.agent.host.base import HttpRequest, ProbeFailed
from orchestr8.worker.network.base import ServiceClient
from orchestr8.worker.runtime.base import LABEL_POD_NAMESPACE, ContainerSpec, Sandbox
from tests.fakes.processes import Process
from tests.simulation.cluster.world import SimWorker, World

DATABASE, RELEASE_COMMAND, WORKER_COMMAND, HEALTH_COMMAND = "db", "migrate", "work", "check"
BLOG, BLOG_DATABASE = "blog", "posts"  # the other applications share DATABASE
DATABASES = (DATABASE, BLOG_DATABASE)
BROKEN_DATABASE = "broken.test"  # a registry whose PostgreSQL crashes
OK, NO_DATABASE, WRONG_SCHEMA, BUG = "ok", "500, no database", "500, wrong schema", "500, a bug"
RESET = "502, the pod was killed"
_START_SECONDS, _REQUEST_SECONDS, _MIGRATION_STEP_SECONDS = 0.7, 0.2, 1.0
_MIGRATION_STEPS = 3


def database_of(app: str) -> str:
    return BLOG_DATABASE if app == BLOG else DATABASE


@dataclass(eq=False)
class Version:
    """A version of an application, which needs ``column`` in the database.

    ``flaw`` is "crash" (it exits at its start), "500" (every request fails), "migration" (its release command fails),
    "hang" (it never opens its port) or "". Its release command adds the column. With ``drops_columns`` it also drops
    those of the other versions.
    """

    app: str
    number: int
    column: str
    flaw: str = ""
    drops_columns: bool = False
    pages: dict[str, int] = field(default_factory=dict)  # the paths whose status is not 200
    crashes_after: int = 0  # this many direct requests
    warm_up_seconds: float = 0  # the delay of the first direct request
    has_started: bool = False
    migrations: int = 0  # how often its release command has started
    is_rolled_back: bool = False  # the owner has gone back from it, and does not ask for it again
    is_untried: bool = False  # it was released while the application was scaled to zero

    @property
    def column_line(self) -> str:
        return f"column {self.app} {self.column}"


class Program(Process):
    """A process that runs a coroutine instead of a script. The coroutine returns the exit code."""

    def __init__(
        self, original: Process, worker: SimWorker, sandbox: Sandbox, spec: ContainerSpec, main: _Main
    ) -> None:
        super().__init__(original.argv, spec.env, original.write)
        self.worker, self.sandbox, self.spec = worker, sandbox, spec
        self.namespace = sandbox.labels[LABEL_POD_NAMESPACE]
        self.version: Version | None = None
        self.is_killed, self.terminated, self.requests = False, trio.Event(), 0
        self.pages_served, self.started_at = 0, trio.current_time()
        self._main = main

    async def run(self) -> int:
        with self._scope:
            return await self._main(self)
        return self._signalled

    def kill(self, code: int = 137) -> None:
        self.is_killed = True
        super().kill(code)

    def terminate(self) -> None:
        self.terminated.set()

    def read(self, mount: str = "/data") -> list[str]:
        return self.worker.host.volumes.data.get(self._volume(mount), b"").decode().splitlines()

    def replace(self, lines: Iterable[str]) -> None:
        """Replace the lines in /data. As on a real host, writing to a volume that was removed succeeds."""
        if (name := self._volume("/data")) in (data := self.worker.host.volumes.data):
            data[name] = "".join(f"{line}\n" for line in lines).encode()

    def append(self, line: str) -> None:
        self.replace([*self.read(), line])

    def _volume(self, mount: str) -> str:
        return next((Path(each.source).name for each in self.spec.mounts if each.target == mount), "")


_Main = Callable[[Program], Awaitable[int]]


class Programs:
    """Starts the models, and connects them through the Service rules that each node has loaded.

    ``find_version`` maps an image to the application in it. ``other`` maps container names to further models.
    ``on_migration`` is called when a release command starts, and ``on_broken_migration`` when it loses its database.
    """

    def __init__(self, world: World, find_version: Callable[[str], Version | None], copy_seconds: float) -> None:
        self.libraries: dict[str, str] = {}  # what c_library.SCRIPT prints in PostgreSQL's images, by digest
        self.other: dict[str, _Main] = {}
        self.on_broken_migration: Callable[[Program], None] = lambda program: None
        self.on_migration: Callable[[Program], None] = lambda program: None
        self._world, self._find_version, self.copy_seconds = world, find_version, copy_seconds
        self._listeners: list[Program] = []
        for worker in world.workers.values():
            worker.runtime.replace_process = partial(self._replace_process, worker)
            worker.host.http = partial(self._probe, worker)

    # -- the network --

    @contextlib.contextmanager
    def listening(self, program: Program) -> Iterator[None]:
        self._listeners.append(program)
        try:
            yield
        finally:
            self._listeners.remove(program)

    def listeners(self) -> list[Program]:
        return [each for each in self._listeners if not each.is_killed]

    def connect(self, worker: SimWorker, cluster_ip: str) -> Program | None:
        """Return the server that a connection from this node reaches, or None if it is refused."""
        backends = [each for port in worker.kernel.ports if port.cluster_ip == cluster_ip for each in port.backends]
        return self._listener_at(self._world.random.choice(backends).ip) if backends else None

    def _listener_at(self, ip: str) -> Program | None:
        for each in self.listeners():
            if ip in each.worker.kernel.addresses.get(each.sandbox.pod_uid, (each.worker.ip,)):
                return each
        return None

    def _probe(self, worker: SimWorker, request: HttpRequest) -> int:
        if self._listener_at(request.host) is None:
            raise ProbeFailed(f"dial tcp {request.host}:{request.port}: connection refused")
        return 200

    async def _connect_to_database(self, client: Program) -> Program | None:
        """The kernel records the clients of a Service that may sleep, and drops their attempts while it does."""
        service, kernel = f"{client.namespace}/{database_of(client.version.app)}/", client.worker.kernel
        while (port := next((each for each in kernel.ports if each.name.startswith(service)), None)) and port.sleep:
            for address in kernel.addresses.get(client.sandbox.pod_uid, ())[:1]:
                kernel.clients.append(ServiceClient(address, port.cluster_ip, is_waiting=port.sleep == DORMANT))
            if port.sleep != DORMANT or client.is_killed:
                break
            await trio.sleep(1)
        server = self.connect(client.worker, port.cluster_ip) if port else None
        return server if server is not None and "closed" not in server.read() else None

    # -- the application --

    async def handle(self, app: Program, write: str) -> str:
        """Serve a request and return its outcome. Without ``write`` it only reads."""
        app.requests += 1
        try:
            await trio.sleep(_REQUEST_SECONDS)
            database = await self._connect_to_database(app)
        finally:
            app.requests -= 1
        if app.is_killed:
            return RESET
        if app.version.flaw:
            return BUG
        if database is None:
            return NO_DATABASE
        if app.version.column_line not in database.read():
            return WRONG_SCHEMA
        if write:
            database.append(f"row {app.version.app} {write}")
            app.append(write)
        return OK

    async def serve_page(self, app: Program, connection: trio.abc.Stream) -> None:
        """Respond to a request that bypasses the proxies, as those of a rehearsal do."""
        async with connection:
            with contextlib.suppress(trio.BrokenResourceError):
                if not (request := await connection.receive_some()):
                    return
                path, app.pages_served = request.split()[1].decode(), app.pages_served + 1
                if app.pages_served == app.version.crashes_after:
                    app.kill(1)
                    return
                if app.pages_served == 1 and app.version.warm_up_seconds:
                    await trio.sleep(app.version.warm_up_seconds)
                status = app.version.pages.get(path, 200) if await self.handle(app, "") == OK else 500
                app.write("stdout", f"{status} for {path}\n".encode())
                head = f"HTTP/1.0 {status} \r\nContent-Type: text/html\r\n\r\n"
                await connection.send_all(f'{head}<link href="/site.css">'.encode())

    async def _serve_application(self, app: Program) -> int:
        app.version.has_started = True
        await trio.sleep(_START_SECONDS)
        if app.version.flaw == "crash":
            app.write("stderr", b"missing library\n")
            return 1
        if app.version.flaw == "hang":
            await app.terminated.wait()
            return 0
        with self.listening(app):
            await app.terminated.wait()
        await trio.sleep(_REQUEST_SECONDS * 1.5)  # it finishes the open requests
        return 0

    async def _check(self, check: Program) -> int:
        return int(not any(each.sandbox.id == check.sandbox.id for each in self.listeners()))

    async def _work(self, worker: Program) -> int:
        with self.listening(worker):
            await worker.terminated.wait()
        return 0

    async def _migrate(self, command: Program) -> int:
        """Run several steps over one connection, and commit them together."""
        version, database = command.version, await self._connect_to_database(command)
        version.migrations += 1
        self.on_migration(command)
        for _ in range(_MIGRATION_STEPS):
            await trio.sleep(_MIGRATION_STEP_SECONDS)
            if database not in self.listeners():
                command.write("stderr", b"connection refused\n")
                if "-rehearsal-" not in command.namespace:  # a cancellation deletes the copy
                    self.on_broken_migration(command)
                return 1
        if version.flaw == "migration":
            command.write("stderr", b"syntax error\n")
            return 1
        dropped = f"column {version.app} " if version.drops_columns else version.column_line + "\n"
        lines = [each for each in database.read() if not f"{each}\n".startswith(dropped)]
        database.replace([*lines, version.column_line])
        return 0

    # -- PostgreSQL --

    async def _serve_database(self, server: Program) -> int:
        await trio.sleep(_START_SECONDS)
        if server.spec.image.startswith(BROKEN_DATABASE):
            server.write("stderr", b"missing library\n")
            return 1
        if not server.read():
            server.append(_version_line(server))
        if server.read()[0] != _version_line(server):
            server.write("stderr", b"database files are incompatible with server\n")
            return 1
        with self.listening(server):
            await server.terminated.wait()
        await trio.sleep(0.2)
        return 0

    async def _run_database_script(self, script: Program) -> int:
        await trio.sleep(0.05)
        if script.argv[0] == "pg_isready":
            return await self._check(script)
        if script.argv[-1] == c_library.SCRIPT:
            digest = script.spec.image.partition("@")[2]
            script.write("stdout", self.libraries.get(digest, "glibc 2.36").encode())
        elif script.argv[-1] == upgrade.INSPECT:
            script.write("stdout", f"{script.read()[0]}\nsize 1000000\n".encode())
        elif script.argv[-1] == upgrade.OPEN:
            script.replace(each for each in script.read() if each != "closed")
            await trio.sleep(1)  # it reloads the server, and checks the result
        elif script.spec.name in ("old", "copy"):
            with trio.move_on_after(self.copy_seconds if script.spec.name == "copy" else float("inf")):
                await script.terminated.wait()
                return 1
            script.replace([_version_line(script), *script.read("/old")[1:], "closed"])
        return 0

    def _replace_process(self, worker: SimWorker, sandbox: Sandbox, spec: ContainerSpec, process: Process) -> Process:
        version = self._find_version(spec.image)
        if version is not None:
            commands = {
                (RELEASE_COMMAND,): self._migrate,
                (WORKER_COMMAND,): self._work,
                (HEALTH_COMMAND,): self._check,
            }
            is_worker = "PROCFILE_" in " ".join(process.argv)
            main = commands.get(process.argv, self._work if is_worker else self._serve_application)
        elif re.search("/postgres[:@]", spec.image):
            is_server = spec.name == CONTAINER and process.argv == spec.command
            main = self._serve_database if is_server else self._run_database_script
        elif (main := self.other.get(spec.name)) is None:
            return process
        program = Program(process, worker, sandbox, spec, main)
        program.version = version
        return program


def _version_line(program: Program) -> str:
    image = program.spec.image
    tag = program.worker.runtime.images.published[image].image.names[0] if "@" in image else image
    return f"version {re.search(r'postgres:([0-9]+)', tag)[1]}"
