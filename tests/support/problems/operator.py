"""Run the real command line against a simulated cluster in virtual time, and follow the advice that it prints."""

from __future__ import annotations

import dataclasses
import functools
import io
import json
import queue
import re
import shlex
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote

import pytest
import structlog
import trio
from click.testing import CliRunner, Result

from orchestr8.cli.main import main
from orchestr8.cli.transport import http
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request, Response, StreamResponse
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.problems import problem_json
from tests.simulation.cluster.world import World
from tests.support.apiserver.local_api import ADMIN
from tests.support.cli.fixtures import write_kubeconfig

Json = dict[str, Any]
_PATIENCE_SECONDS = 600


class _Connection:
    """Replaces the command line's HTTPS connection with calls to a master's request handler."""

    socket = SimpleNamespace(settimeout=lambda seconds: None, fileno=lambda: -1)

    def __init__(self, exchange: Callable[[Request], Response]) -> None:
        self._exchange = exchange

    def send_request(self, method: str, path: str, headers: Iterable[tuple[str, str]], body: bytes | None) -> None:
        bare, _, query = path.partition("?")
        fields = {name.lower(): value for name, value in headers}
        response = self._exchange(Request(method, unquote(bare), Query.parse(query), fields, body or b"", ADMIN))
        self.status, self._body = response.status, response.body
        self.headers = {name.lower(): [value] for name, value in response.headers}

    def header(self, name: str) -> str:
        return ",".join(self.headers.get(name, ()))

    def body(self) -> list[bytes]:
        return [self._body]

    def close(self) -> None:
        pass


class Operator:
    """An administrator at a shell.

    A command runs in a thread, in lockstep with the cluster: virtual time passes only while the command waits for a
    response or sleeps, so the speed of the machine cannot cause a timeout.
    """

    def __init__(self, world: World, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = world
        self._host = ""
        self._calls: queue.SimpleQueue[tuple[Callable[[], Awaitable[Any]], Future[Any]] | None] = queue.SimpleQueue()
        kubeconfig = write_kubeconfig(home / "config", ["https://127.0.0.1:1"])
        monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
        monkeypatch.setenv("HOME", str(home))
        exchange, real_sleep = functools.partial(self._in_cluster, self._handle), time.sleep

        def sleep(seconds: float) -> None:
            is_command = threading.current_thread().name.startswith("command")
            self._in_cluster(trio.sleep, seconds) if is_command else real_sleep(seconds)

        monkeypatch.setattr(http, "HttpsConnection", lambda *_, **__: _Connection(exchange))
        monkeypatch.setattr(time, "sleep", sleep)

    @classmethod
    def of_api(cls, deps: ApiDeps, home: Path, monkeypatch: pytest.MonkeyPatch) -> Operator:
        """Return the operator of a lone API server, whose status has only the problems of its stored objects."""

        async def status() -> Json:
            found = state_problems(deps.store.view(), deps.clock.now())
            return {"problems": [problem_json(each.id, each) for each in found]}

        master = dataclasses.replace(deps, status_fn=status)
        return cls(SimpleNamespace(api=lambda: [master], masters={}), home, monkeypatch)

    async def attempt(self, line: str, stdin: str = "") -> Result:
        """Run ``orchestr8 LINE``."""
        return await self.in_lockstep(
            lambda: CliRunner().invoke(main, shlex.split(line), stdin, catch_exceptions=False)
        )

    async def in_lockstep(self, command: Callable[[], Any]) -> Any:
        # The cluster logs to stdout, which would mix with the output of the command.
        with structlog.testing.capture_logs(), ThreadPoolExecutor(thread_name_prefix="command") as pool:
            done = pool.submit(command)
            done.add_done_callback(lambda _: self._calls.put(None))
            with trio.CancelScope(shield=True):  # the thread cannot be abandoned
                for work, outcome in iter(self._calls.get, None):
                    try:
                        with trio.fail_after(_PATIENCE_SECONDS):
                            outcome.set_result(await work())
                    except Exception as error:  # noqa: BLE001 - raised again in the command's thread
                        outcome.set_exception(error)
            return done.result()

    async def run(self, line: str, stdin: str = "") -> str:
        result = await self.attempt(line, stdin)
        assert result.exit_code == 0, f"{line}: {result.output}"
        return result.stdout

    async def apply(self, *objects: Json) -> None:
        await self.run("apply -f -", "\n---\n".join(map(json.dumps, objects)))

    async def patch(self, target: str, **spec: Any) -> None:
        await self.run(f"patch {target} --type merge -p {shlex.quote(json.dumps({'spec': spec}))}")

    async def problems(self) -> list[Json]:
        return json.loads(await self.run("status -o json"))["problems"]

    async def until(self, holds: Callable[[list[Json]], Any]) -> Any:
        """Return the first true result of ``holds`` for the cluster's problems."""
        started = trio.current_time()
        while not (result := holds(problems := await self.problems())):
            waited = trio.current_time() - started
            assert waited < _PATIENCE_SECONDS, problems
            await trio.sleep(3 + waited / 4)
        return result

    async def problem(self, reason: str) -> Json:
        return await self.until(lambda problems: next((each for each in problems if each["reason"] == reason), None))

    async def until_healthy(self) -> None:
        await self.until(lambda problems: not problems)
        await trio.sleep(15)  # new pods have a grace period, in which a failed fix would go unnoticed
        problems = await self.problems()
        assert not problems, problems

    async def follow(self, problem: Json, **placeholders: str) -> str:
        """Run the remedy on the hosts that it names, and return its output."""
        command = problem["remedy"].partition("  # ")[0]
        for name, value in placeholders.items():
            assert name in command
            command = command.replace(name, value)
        return "".join([await self.shell(command, host) for host in problem["hosts"] or [""]])

    async def follow_alternative(self, problem: Json) -> str:
        """Run the command that ends the remedy's remark."""
        return await self.shell(problem["remedy"].rpartition(": ")[2])

    async def fix(self, reason: str, **placeholders: str) -> None:
        """Wait for the problem, follow its advice, and check that no problem remains."""
        await self.follow(await self.problem(reason), **placeholders)
        await self.until_healthy()

    async def shell(self, line: str, host: str = "") -> str:
        """Run commands that are joined by ``&&`` or ``|``. The simulation plays systemd."""
        self._host, printed = host, ""
        for command in re.split(r" (?:&&|\|) ", line):
            if command.startswith("orchestr8 "):
                printed = await self.run(command.removeprefix("orchestr8 "), printed)
            elif command == "systemctl restart podman.socket podman.service":
                self.world.workers[host].runtime.available = True
            else:
                units = {"orchestr8-master": self.world.masters, "orchestr8-worker": self.world.workers}
                service = units[command.removeprefix("systemctl start ")][host]
                assert service.has_power, f"cannot log in to {host}"
                await service.start()
        self._host = ""
        return printed

    def _in_cluster(self, work: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        self._calls.put((functools.partial(work, *arguments), outcome := Future()))
        return outcome.result()

    async def _handle(self, request: Request) -> Response:
        if not self.world.api():
            raise ConnectionRefusedError
        deps = self.world.masters[self._host].deps if self._host in self.world.masters else self.world.api()[0]
        response = await ApiHandler(deps).handle(request)
        if not isinstance(response, StreamResponse):
            return response
        body = io.BytesIO()

        async def send(data: bytes) -> None:
            body.write(data)

        await response.run(send)
        return Response(response.status, body.getvalue(), response.content_type, response.headers)


@pytest.fixture
def operating(inline_threads: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """A context manager that starts a cluster and yields its operator. ``prepare`` gets the world before it starts."""

    @asynccontextmanager
    async def start(
        masters: int = 1, workers: int = 1, prepare: Callable[[World], object] = lambda world: None
    ) -> AsyncIterator[Operator]:
        async with trio.open_nursery() as nursery:
            prepare(world := World(1, nursery, masters, workers))
            await world.start()
            await trio.sleep(10)
            yield Operator(world, tmp_path, monkeypatch)
            nursery.cancel_scope.cancel()

    return start
