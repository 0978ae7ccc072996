"""Attach and exec sessions of the fake runtime."""

from __future__ import annotations

import contextlib

import trio

from orchestr8.worker.runtime.base import AttachSpec, ContainerSpec, ExecSpec
from tests.fakes.processes import EXIT_CODE_NOT_FOUND, Process


class _Screen:
    """The pending output and the terminal size of a session."""

    def __init__(self) -> None:
        self._sender, self._receiver = trio.open_memory_channel[tuple[str, bytes]](1024)
        self.size = (0, 0)

    async def resize(self, columns: int, rows: int) -> None:
        await trio.lowlevel.checkpoint()
        self.size = (columns, rows)

    async def receive(self) -> tuple[str, bytes] | None:
        try:
            return await self._receiver.receive()
        except trio.EndOfChannel:
            return None


class FakeAttachment(_Screen):
    """An ``Attachment`` to a container's main process."""

    def __init__(self, spec: AttachSpec, container: ContainerSpec, process: Process) -> None:
        super().__init__()
        self._spec = spec
        self._container = container
        self._process = process

    def show(self, channel: str, data: bytes) -> None:
        with contextlib.suppress(trio.WouldBlock, trio.ClosedResourceError):
            self._sender.send_nowait((channel, data))

    def end(self) -> None:
        self._sender.close()

    def leave(self) -> None:
        if self._spec.stdin and self._spec.stdin_once:
            self._process.feed_eof()

    async def send(self, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        if self._spec.stdin and self._container.stdin:
            self._process.feed(data)

    async def send_eof(self) -> None:
        await trio.lowlevel.checkpoint()
        self.leave()


class FakeExec(_Screen):
    """An ``ExecSession`` that runs its command as a fake process."""

    def __init__(self, spec: ExecSpec, container: ContainerSpec) -> None:
        super().__init__()
        self._missing = bool(spec.command) and "nope" in spec.command[0]
        self.process = Process(spec.command, container.env, self._write)
        self._code = trio.Event()
        self._exit_code = 0
        self._started_at = trio.current_time()

    async def live(self) -> None:
        async with self._sender:
            if self._missing:
                self._write("stderr", b"executable file not found\n")
                self._exit_code = EXIT_CODE_NOT_FOUND
            else:
                self._exit_code = await self.process.run()
            self._code.set()

    async def send(self, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        self.process.feed(data)

    async def send_eof(self) -> None:
        await trio.lowlevel.checkpoint()
        self.process.feed_eof()

    async def exit_code(self) -> int:
        await self._code.wait()
        return self._exit_code

    async def running_seconds(self) -> float:
        await trio.lowlevel.checkpoint()
        return 0.0 if self._code.is_set() else trio.current_time() - self._started_at

    def _write(self, channel: str, data: bytes) -> None:
        self._sender.send_nowait((channel, data))
