"""Run Podman's API service: use it if it runs, start it as a child process if it does not, and restart it when it ends.

Containers outlive the service and this process, because their monitor is conmon, which is nobody's child. Where systemd
does not run, Podman makes the control groups itself (``cgroupfs``). conmon then stays in our unit's control group,
which is why the unit has ``KillMode=process``. INVOCATION_ID is removed from the environment, so that conmon never
carries our unit's identity.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import struct
import subprocess
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import trio

from orchestr8.doctor.host_checks import INSTALL
from orchestr8.logs import get_logger
from orchestr8.worker.runtime.base import RuntimeUnavailable
from orchestr8.worker.runtime.client import ping

START_SECONDS = 30
_POLL_SECONDS = 0.02
_BACKOFF_SECONDS_FIRST = 0.1
_BACKOFF_SECONDS_MAX = 5.0  # the node can start nothing meanwhile
_STABLE_SECONDS = 60
_STOP_SECONDS = 5
_CREDENTIALS = struct.Struct("3i")  # unix(7), SO_PEERCRED: pid, uid and gid of the listening process


@contextlib.asynccontextmanager
async def open_service(
    socket_path: str, *, foreign: bool = False, patience_seconds: float = START_SECONDS
) -> AsyncIterator[bool]:
    """Serve ``socket_path`` for the length of the context, and yield whether the service answers.

    If it does not answer in time, calls fail until it does. A ``foreign`` service belongs to somebody else (systemd's
    podman.socket): it is waited for and never replaced.
    """
    async with trio.open_nursery() as nursery:
        if not foreign:
            nursery.start_soon(_keep_running, socket_path)
        with trio.move_on_after(patience_seconds) as waiting:
            while not await is_service_answering(socket_path):  # noqa: ASYNC110 - another process makes the socket
                await trio.sleep(_POLL_SECONDS)
        if waiting.cancelled_caught:
            remedy = "start it (systemctl start podman.socket)" if foreign else "run `podman info` as root to see why"
            remedy = remedy if shutil.which("podman") else INSTALL
            get_logger().warning("podman's service does not answer yet", socket=socket_path, remedy=remedy)
        yield not waiting.cancelled_caught
        nursery.cancel_scope.cancel()


async def is_service_answering(socket_path: str) -> bool:
    """Wait as long as for any call: replacing a service that is only slow would leave two of them running."""
    try:
        await ping(socket_path)
    except RuntimeUnavailable:
        return False
    return True


async def reload_registries(socket_path: str) -> None:
    """Make the service read its files about registries again, which it does on SIGHUP. One that starts later reads them
    then.

    Where systemd listens on the socket, the service is found by its command line.
    """
    try:
        pid = await _listener(socket_path)
    except OSError:
        return
    for service in [pid] if _is_service(pid) else await trio.to_thread.run_sync(_services):
        with contextlib.suppress(ProcessLookupError):
            os.kill(service, signal.SIGHUP)


def _services() -> list[int]:
    return [int(path.name) for path in Path("/proc").glob("[0-9]*") if _is_service(int(path.name))]


def _is_service(pid: int) -> bool:
    try:
        command = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
    except OSError:
        return False
    return Path(command[0]).name == "podman" and {"system", "service"} <= set(command)


async def _listener(socket_path: str) -> int:
    """Return the pid of the process that listens. Raise OSError if there is none."""
    async with await trio.open_unix_socket(socket_path) as stream:
        credentials = stream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(credentials)[0])


async def _ended(socket_path: str) -> None:
    """Wait until the process that serves the socket, which is not our child, has ended."""
    try:
        descriptor = os.pidfd_open(await _listener(socket_path))
    except OSError:
        return  # the process has just ended
    try:
        await trio.lowlevel.wait_readable(descriptor)
    finally:
        os.close(descriptor)


def service_command(socket_path: str, *, systemd: bool) -> list[str]:
    options = [] if systemd else ["--cgroup-manager=cgroupfs", "--events-backend=file"]
    return ["podman", *options, "system", "service", "--time=0", f"unix://{socket_path}"]


async def _keep_running(socket_path: str) -> None:
    command = service_command(socket_path, systemd=await trio.Path("/run/systemd/system").is_dir())
    environment = {key: value for key, value in os.environ.items() if key not in ("INVOCATION_ID", "NOTIFY_SOCKET")}
    environment["PODMAN_IGNORE_CGROUPSV1_WARNING"] = "1"
    backoff_seconds = _BACKOFF_SECONDS_FIRST
    if await is_service_answering(socket_path):  # a worker that was killed has left its service running
        await _ended(socket_path)
        get_logger().warning("podman's service of an earlier worker ended, starting another")
    while True:
        await trio.Path(socket_path).parent.mkdir(parents=True, exist_ok=True)
        await trio.Path(socket_path).unlink(missing_ok=True)
        started = trio.current_time()
        try:
            why = f"it ended with {await _run(command, environment, Path(socket_path).parent)}"
        except OSError as error:  # for example while its package is being replaced
            why = f"{command[0]} cannot be started: {error.strerror}"
        if trio.current_time() - started > _STABLE_SECONDS:
            backoff_seconds = _BACKOFF_SECONDS_FIRST
        get_logger().warning("podman's service does not run, starting it again", why=why, in_seconds=backoff_seconds)
        await trio.sleep(backoff_seconds)
        backoff_seconds = min(_BACKOFF_SECONDS_MAX, 2 * backoff_seconds)


async def _run(command: list[str], environment: Mapping[str, str], folder: Path) -> int:
    """Run the service and return its exit code. Raise OSError when there is no such program."""
    process = await trio.lowlevel.open_process(
        command,
        env=environment,
        cwd=str(folder),  # conmon leaves a file named ``oom`` where it was started
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        return await process.wait()
    finally:
        if process.returncode is None:
            process.terminate()
            with trio.CancelScope(shield=True), trio.move_on_after(_STOP_SECONDS):
                await process.wait()
