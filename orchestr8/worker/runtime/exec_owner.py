"""Starts and cleans up an exec session in a task that outlives the session's caller.

A caller can be cancelled at any moment, but Podman cannot. If the connection closes before Podman has responded to the
start request, Podman never reaps that session's conmon, which stays a zombie. Podman also does not kill a command whose
client has disconnected.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Orchestr8Error
from orchestr8.worker.runtime.base import ExecSpec, RuntimeUnavailable
from orchestr8.worker.runtime.processes import end_exec_monitor, read_last_pid
from orchestr8.worker.runtime.sessions import PodmanExec, create_exec, start_exec

_WAIT_SECONDS = 5  # how long a caller, or a stopping worker, waits for the cleanup
_CLEANUP_SECONDS = 2 * limits.PODMAN_CALL_SECONDS  # time to finish the start and then kill the command


@contextlib.asynccontextmanager
async def open_exec(
    socket_path: str, container_id: str, spec: ExecSpec, nursery: trio.Nursery
) -> AsyncIterator[PodmanExec]:
    """Run the command for the duration of the context. A slow cleanup continues in ``nursery``.

    Raises ContainerNotFound, or RuntimeFailed if the container is not running or has no such command.
    """
    owner = _ExecOwner(socket_path, await create_exec(socket_path, container_id, spec), spec.tty)
    nursery.start_soon(owner.run)
    try:
        yield await owner.wait_started()
    finally:
        with trio.CancelScope(shield=True), trio.move_on_after(_WAIT_SECONDS):
            await owner.release()


class _ExecOwner:
    """Owns a session's connection from its start until its command and monitor have exited."""

    def __init__(self, socket_path: str, session_id: str, tty: bool) -> None:
        self._socket_path = socket_path
        self._session_id = session_id
        self._tty = tty
        self._after_pid = read_last_pid()
        self._result: PodmanExec | Orchestr8Error = RuntimeUnavailable("the worker is stopping")
        self._started, self._released, self._finished = trio.Event(), trio.Event(), trio.Event()
        self._scope = trio.CancelScope(shield=True)

    async def wait_started(self) -> PodmanExec:
        await self._started.wait()
        if isinstance(self._result, Orchestr8Error):
            raise self._result
        return self._result

    async def release(self) -> None:
        self._release_within(_CLEANUP_SECONDS)
        await self._finished.wait()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run_shielded)
            try:
                await self._finished.wait()
            finally:
                self._release_within(_WAIT_SECONDS)

    def _release_within(self, seconds: float) -> None:
        self._released.set()
        self._scope.deadline = min(self._scope.deadline, trio.current_time() + seconds)

    async def _run_shielded(self) -> None:
        with self._scope, ErrorBoundary("an exec session", self._fail):
            with contextlib.suppress(Orchestr8Error):  # the container or the service is gone
                await self._run_session()
            await trio.to_thread.run_sync(end_exec_monitor, self._session_id, self._after_pid)
        self._started.set()
        self._finished.set()

    def _fail(self, message: str) -> None:
        if not self._started.is_set():
            self._result = RuntimeUnavailable(message)

    async def _run_session(self) -> None:
        async with contextlib.AsyncExitStack() as stack:
            try:
                session = await stack.enter_async_context(start_exec(self._socket_path, self._session_id, self._tty))
            except Orchestr8Error as error:
                self._result = error
                return
            self._result = session
            self._started.set()
            await self._released.wait()
            was_running = await session.kill()
        if was_running:  # Wait only after closing the connection: Podman may be blocked on unread output.
            await session.exit_code()
