"""The processes of the fake runtime: a small subset of a shell that runs on trio's clock.

It supports these commands, separated by ``;`` or newlines: ``sleep N``, ``echo TEXT`` (with ``$NAME``, ``>&2``,
``>> FILE``), ``exit N``, ``true``, ``false``, ``cat``, ``trap 'exit N' TERM``, ``trap '' TERM``,
``while true; do ...; done``, ``eval "$NAME"``. Any other command runs forever, like a server.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Sequence

import trio

EXIT_CODE_NOT_FOUND = 127
EXIT_CODE_SIGKILL = 137
EXIT_CODE_SIGTERM = 143

Write = Callable[[str, bytes], None]

_LOOP = re.compile(r"while true; do (.*); done", re.DOTALL)
_TRAP = re.compile(r"trap '([^']*)' TERM")
_SHELLS = ("sh", "/bin/sh", "ash", "/bin/ash")


class Exit(Exception):
    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


class Process:
    """A fake process. ``terminate`` sends SIGTERM, which a container's PID 1 ignores unless it sets a trap."""

    def __init__(
        self, argv: Sequence[str], env: Mapping[str, str], write: Write, append: Write = lambda path, data: None
    ) -> None:
        self.argv = tuple(argv)
        self._env = env
        self.write, self._append = write, append
        self._trap: str | None = None
        self._input = bytearray()
        self._input_ended = trio.Event()
        self._scope = trio.CancelScope()
        self._signalled: int | None = None

    async def run(self) -> int:
        """Run the process to completion and return its exit code."""
        with self._scope:
            try:
                if self.argv[:1] and self.argv[0] in _SHELLS and self.argv[1:2] == ("-c",):
                    await self._script(self.argv[2])
                else:
                    await self._command(" ".join(self.argv))
            except Exit as end:
                return end.code
        return self._signalled if self._signalled is not None else 0

    def kill(self, code: int = EXIT_CODE_SIGKILL) -> None:
        self._signalled = code
        self._scope.cancel()

    def terminate(self) -> None:
        if self._trap is None or self._trap == "":
            return
        match = re.match(r"exit (\d+)", self._trap)
        self.kill(int(match[1]) if match else EXIT_CODE_SIGTERM)

    def feed(self, data: bytes) -> None:
        self._input += data

    def feed_eof(self) -> None:
        self._input_ended.set()

    async def _script(self, text: str) -> None:
        if match := _LOOP.search(text):
            await self._script(text[: match.start()])
            while True:
                await self._script(match[1])
                await trio.sleep(0.1)  # a loop without a pause would stop the virtual clock
        for part in re.split(r"[;\n]", text):
            if part.strip():
                await self._command(part.strip())

    async def _command(self, text: str) -> None:
        name, _, rest = text.partition(" ")
        match name:
            case "echo":
                channel = "stderr" if rest.endswith(">&2") else "stdout"
                text = re.sub(r"\$(\w+)", lambda match: self._env.get(match[1], ""), rest.removesuffix(">&2").strip())
                text, _, path = text.partition(" >> ")
                (self._append if path else self.write)(path or channel, text.encode() + b"\n")
            case "eval":
                await self._script(self._env.get(rest.strip('"$'), ""))
            case "cat":
                await self._input_ended.wait()
                self.write("stdout", bytes(self._input))
            case "sleep":
                await trio.sleep(float(rest))
            case "exit":
                raise Exit(int(rest or "0"))
            case "true":
                pass
            case "false":
                raise Exit(1)
            case "trap":
                trap_match = _TRAP.match(text)
                self._trap = trap_match[1] if trap_match else None
            case _:
                await trio.sleep(math.inf)
