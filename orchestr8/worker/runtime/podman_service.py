"""Supervises Podman's API service: uses a running one, or starts it as a child process.

Like systemd's podman.socket, the worker owns the listening socket, and starts the service when a client connects. The
service exits when it has had no connection for a while (idle.py). Source: sd_listen_fds(3).

Containers outlive both the service and this process, because their monitor, conmon, is a daemon. Without systemd,
Podman creates the cgroups itself (``cgroupfs``). conmon then stays in our unit's cgroup, which is why the unit has
``KillMode=process``. INVOCATION_ID is removed from the environment so that conmon never inherits our unit's identity.
"""

from __future__ import annotations

import contextlib
import math
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import trio

from orchestr8.distributions.host import own_system
from orchestr8.logs import get_logger
from orchestr8.util.async_programs import open_program, run_program
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.programs import ProgramTimeout
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.runtime.base import RuntimeUnavailable
from orchestr8.worker.runtime.client import ping

START_SECONDS = 30
_POLL_SECONDS = 0.02
_BACKOFF = Backoff(0.1, 5.0)  # kept short, because the node cannot start anything meanwhile
_STABLE_SECONDS = 60
_STOP_SECONDS = 5
_BREAKS_ON_RELOAD_SINCE = (4, 7)
_RESET_SECONDS = 2  # lets a reset finish removing its directories
_SYSTEMD_SOCKET = Path("/run/podman/podman.sock")
_OVERLAY_CHECKS, _OVERLAY_RETRY_SECONDS = Path("/run/containers/storage/overlay"), 5.0
_RESTART_UNITS = ("systemctl", "try-restart", "podman.socket", "podman.service")  # a stopped unit stays stopped
_UNUSED_SECONDS = 10  # the service exits after this long without a connection
# Moves the socket from the standard input to descriptor 3. Only the child knows its PID before Podman starts.
_ACTIVATE = ("sh", "-c", 'exec 3<&0 </dev/null; LISTEN_PID=$$ LISTEN_FDS=1 exec "$@"', "sh")
_NOT_INHERITED = ("INVOCATION_ID", "NOTIFY_SOCKET", "LISTEN_FDNAMES", "PODMAN_SOCKET")
_CREDENTIALS = struct.Struct("3i")  # unix(7), SO_PEERCRED: pid, uid and gid of the listening process


@contextlib.asynccontextmanager
async def open_service(
    socket_path: str,
    *,
    foreign: bool = False,
    wait_seconds: float = START_SECONDS,
    on_failure: Callable[[], None] = lambda: None,
) -> AsyncIterator[bool]:
    """Run the service at ``socket_path`` for the duration of the context, and yield whether it is responding.

    If it does not respond in time, calls fail until it does. A ``foreign`` service is managed externally (systemd's
    podman.socket), so it is waited for but never replaced. ``on_failure`` is called when our own service has failed.
    """
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_forget_failed_overlay_checks)
        if not foreign:
            nursery.start_soon(_keep_running, socket_path, on_failure)
        is_up = await wait_for_service(socket_path, wait_seconds)
        if not is_up:
            remedy = "start it (systemctl start podman.socket)" if foreign else "run `podman info` as root to see why"
            remedy = remedy if shutil.which("podman") else own_system().distribution.worker_install_command()
            get_logger().warning("podman's service is not responding yet", socket=socket_path, remedy=remedy)
        yield is_up
        nursery.cancel_scope.cancel()


async def _forget_failed_overlay_checks() -> None:
    """Podman tests overlayfs once after a boot, and keeps the result. On a full disk, it would never start again."""
    while not os.path.exists(_OVERLAY_CHECKS / "overlay-true"):  # noqa: ASYNC240, PTH110 - /run is in memory
        with contextlib.suppress(OSError):
            (_OVERLAY_CHECKS / "overlay-false").unlink()
        await trio.sleep_until(next_tick(_OVERLAY_RETRY_SECONDS))


async def wait_for_service(socket_path: str, seconds: float) -> bool:
    """Return whether the service responds within ``seconds``."""
    with trio.move_on_after(seconds) as waiting:
        while not await is_service_answering(socket_path):  # noqa: ASYNC110 - another process creates the socket
            await trio.sleep(_POLL_SECONDS)
    return not waiting.cancelled_caught


async def is_service_answering(socket_path: str) -> bool:
    """Ping with the full call timeout, because replacing a service that is only slow would leave two running."""
    try:
        await ping(socket_path)
    except RuntimeUnavailable:
        return False
    return True


async def reload_registries(socket_path: str, version: str) -> None:
    """Make the service read its registry configuration again. A service that starts later reads it then.

    After SIGHUP, newer versions have lost their volume path, and cannot start an image that has a VOLUME. They are
    stopped instead, if a socket starts them again. Ping the service first, because SIGHUP would kill it while it is
    starting. The service does not own its socket, so it is found by its command line.
    """
    breaks_on_reload = tuple(map(int, re.findall("[0-9]+", version))) >= _BREAKS_ON_RELOAD_SINCE
    for pid in await trio.to_thread.run_sync(_service_pids):
        with contextlib.suppress(OSError):
            if breaks_on_reload and b"LISTEN_FDS=" in await trio.Path(f"/proc/{pid}/environ").read_bytes():
                os.kill(pid, signal.SIGTERM)
                with trio.move_on_after(START_SECONDS):
                    await _wait_for_process(pid)
                    await wait_for_service(socket_path, START_SECONDS)
            else:
                os.kill(pid, signal.SIGHUP)


class ResetWatcher:
    """Restarts a service that has outlived `podman system reset`, because only a new one creates the storage again."""

    def __init__(self, socket_path: str) -> None:
        self._socket = Path(socket_path)
        self._identity: tuple[int, int] | None = None

    async def restart_if_reset(self, storage: str) -> bool:
        before, self._identity = self._identity, None
        if self._socket == _SYSTEMD_SOCKET and not self._socket.exists():  # Podman 5 also deletes its socket
            await trio.sleep(_RESET_SECONDS)
            with contextlib.suppress(OSError, ProgramTimeout):
                await run_program(_RESTART_UNITS, seconds=START_SECONDS)
            return True
        with contextlib.suppress(OSError):
            # Podman creates this file once and never writes it.
            status = Path(storage, "userns.lock").stat()  # noqa: ASYNC240 - a cached inode costs less than a thread
            self._identity = status.st_ino, status.st_mtime_ns
        if before in (None, self._identity):
            return False
        get_logger().warning("podman's storage was reset; restarting its service")
        await trio.sleep(_RESET_SECONDS)
        await trio.to_thread.run_sync(_stop_service)
        return True


def _stop_service() -> None:
    """Stop the service, which the next call starts again. Blocking."""
    for pid in _service_pids():
        with contextlib.suppress(OSError):
            os.kill(pid, signal.SIGTERM)


def _service_pids() -> list[int]:
    return [int(path.name) for path in Path("/proc").glob("[0-9]*") if _is_own_service(path)]


def _is_own_service(process: Path) -> bool:
    """The services of other users and in containers do not count."""
    with contextlib.suppress(OSError):
        command = (process / "cmdline").read_text(errors="replace").split("\0")
        if Path(command[0]).name == "podman" and {"system", "service"} <= set(command):
            return process.stat().st_uid == os.getuid() and (process / "ns/pid").samefile("/proc/self/ns/pid")
    return False


async def _listener_pid(socket_path: str) -> int:
    """Return the PID of the socket's listener. Raises OSError if there is none."""
    async with await trio.open_unix_socket(socket_path) as stream:
        credentials = stream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(credentials)[0])


async def _wait_for_exit(socket_path: str) -> None:
    """Wait for the exit of the process that owns the socket, which is not our child."""
    with contextlib.suppress(OSError):  # the process has just exited
        await _wait_for_process(await _listener_pid(socket_path))


async def _wait_for_process(pid: int) -> None:
    with closing_fd(os.pidfd_open(pid)) as descriptor:
        await trio.lowlevel.wait_readable(descriptor)


def service_command(*, systemd: bool) -> list[str]:
    options = [] if systemd else ["--cgroup-manager=cgroupfs", "--events-backend=file"]
    return ["podman", *options, "system", "service", f"--time={_UNUSED_SECONDS}"]


async def _keep_running(socket_path: str, on_failure: Callable[[], None]) -> None:
    command = service_command(systemd=await trio.Path("/run/systemd/system").is_dir())
    backoff_seconds = _BACKOFF.first_seconds
    # A killed worker leaves its service running. If that worker owned the socket, this returns at once, and its service
    # exits by itself when the socket has been replaced.
    if await is_service_answering(socket_path):
        await _wait_for_exit(socket_path)
        get_logger().warning("replacing the podman service of a previous worker")
    while True:
        await trio.Path(socket_path).parent.mkdir(parents=True, exist_ok=True)
        await trio.Path(socket_path).unlink(missing_ok=True)
        started = trio.current_time()
        try:
            why = f"it exited with code {await _serve_on_demand(command, Path(socket_path))}"
        except OSError as error:
            why = f"cannot start {command[0]} at {socket_path}: {error}"
        on_failure()
        if trio.current_time() - started > _STABLE_SECONDS:
            backoff_seconds = _BACKOFF.first_seconds
        get_logger().warning("podman's service is not running; restarting it", why=why, in_seconds=backoff_seconds)
        await trio.sleep(backoff_seconds)
        backoff_seconds = _BACKOFF.following(backoff_seconds)


async def _serve_on_demand(command: list[str], path: Path) -> int:
    """Run the service now and whenever a client connects, until it fails. Return its exit code. Raises OSError.

    The socket is then closed, so that calls fail instead of waiting for a service that may never start.
    """
    with trio.socket.socket(socket.AF_UNIX) as listener:
        await listener.bind(str(path))
        await trio.Path(path).chmod(0o600)
        listener.listen(socket.SOMAXCONN)
        while True:
            started = trio.current_time()
            code = await _run(command, listener.fileno(), path.parent)
            if code != 0 or trio.current_time() - started < _UNUSED_SECONDS:
                return code
            await trio.lowlevel.wait_readable(listener.fileno())


async def _run(command: list[str], listener: int, directory: Path) -> int:
    """Run the service and return its exit code. Raises OSError if it cannot be started."""
    environment = {key: value for key, value in os.environ.items() if key not in _NOT_INHERITED}
    async with open_program(
        [*_ACTIVATE, *command],
        seconds=math.inf,
        stop_seconds=_STOP_SECONDS,
        env=environment | {"PODMAN_IGNORE_CGROUPSV1_WARNING": "1"},
        cwd=directory,  # conmon creates a file named ``oom`` in its working directory
        stdin=listener,
        stdout=subprocess.DEVNULL,
        stderr=None,
        start_new_session=True,
    ) as service:
        return await service.process.wait()
