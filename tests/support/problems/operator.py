"""Run the real command line against a simulated cluster in virtual time, and follow the advice that it prints."""

from __future__ import annotations

import dataclasses
import functools
import json
import re
import shlex
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest
import trio
from click.testing import CliRunner, Result

from orchestr8.cli.deps import CommandDeps
from orchestr8.cli.main import main
from orchestr8.cli.transport import http
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.problems import problem_json
from tests.simulation.cluster.world import World
from tests.support.cli.fixtures import write_kubeconfig
from tests.support.cli.lockstep import Command, LockstepClock, LockstepConnection

Json = dict[str, Any]
_PATIENCE_SECONDS = 600


class Operator:
    """An administrator at a shell, whose commands run in lockstep with the cluster (tests/support/cli/lockstep.py)."""

    def __init__(self, world: World, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = world
        self._home, self._host = home, ""
        self._deps = CommandDeps(LockstepClock(world.clock), world.random.randbytes)
        kubeconfig = write_kubeconfig(home / "config", [f"https://{name}:6443" for name in world.masters])
        monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
        monkeypatch.setenv("HOME", str(home))
        monkeypatch.setattr(http, "open_socket", lambda access, context, server: self._connect(server))
        monkeypatch.setattr(http, "send_request", lambda sock, server, *request: sock.send_request(*request))

    @classmethod
    def of_api(cls, deps: ApiDeps, home: Path, monkeypatch: pytest.MonkeyPatch) -> Operator:
        """Return the operator of a lone API server, whose status has only the problems of its stored objects."""

        async def status() -> Json:
            found = state_problems(deps.store.view(), deps.clock.now())
            return {"problems": [problem_json(each.id, each) for each in found]}

        masters = {"m1": SimpleNamespace(deps=dataclasses.replace(deps, status_fn=status), api_closed=trio.Event())}
        return cls(SimpleNamespace(masters=masters, clock=deps.clock, random=Random(1)), home, monkeypatch)

    async def attempt(self, line: str, stdin: str = "") -> Result:
        """Run ``orchestr8 LINE``."""
        return await self.in_lockstep(functools.partial(self._invoke, line, stdin))

    def start(self, line: str) -> Command:
        """Run ``orchestr8 LINE`` in another terminal."""
        command = Command(functools.partial(self._invoke, line, ""))
        self.world.nursery.start_soon(command.run)
        return command

    async def in_lockstep(self, function: Callable[[], Any]) -> Any:
        await (command := Command(function)).run()
        return await command.result()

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

    def _invoke(self, line: str, stdin: str) -> Result:
        for cache in self._home.glob(".cache/orchestr8/*"):
            cache.touch()  # it would expire in real time
        return CliRunner().invoke(main, shlex.split(line), stdin, catch_exceptions=False, obj=self._deps)

    def _connect(self, server: str) -> LockstepConnection:
        name = urlsplit(server).hostname
        master = self.world.masters[self._host if self._host in self.world.masters else name]
        if master.deps is None:
            raise ConnectionRefusedError
        return LockstepConnection(master.deps, master.api_closed)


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
