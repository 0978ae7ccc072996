"""Reboots this host, or starts and stops its roles, through systemd at a master's request."""

from __future__ import annotations

import subprocess
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from shlex import quote

import trio

from orchestr8 import config
from orchestr8.errors import Conflict
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import workers as worker_rpc
from orchestr8.rpc.service import RpcService
from orchestr8.util.async_programs import run_program
from orchestr8.util.programs import ProgramFailed
from orchestr8.util.trees import remove_tree
from orchestr8.worker import lifecycle

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_COMMAND_SECONDS = 120
_OUTPUT_CHARACTERS = 2000

RunCommand = Callable[[Sequence[str], str], Awaitable[None]]


async def run_with_systemd(command: Sequence[str], stdin: str) -> None:
    """Run a systemd command. If it fails, raise Conflict with the end of its output."""
    if not await trio.Path(config.SYSTEMD_DIR).is_dir():
        raise Conflict("systemd is not running on this host")
    try:
        done = await run_program(command, seconds=_COMMAND_SECONDS, stdin=stdin.encode(), stderr=subprocess.STDOUT)
    except ProgramFailed as error:
        raise Conflict(str(error)) from error
    if done.returncode:
        raise Conflict(done.text.strip()[-_OUTPUT_CHARACTERS:])


def host_control_service(worker: config.WorkerSection, run: RunCommand = run_with_systemd) -> RpcService:
    """Return the ``host.control`` RPC service."""

    async def control(action: worker_rpc.HostAction) -> None:
        get_logger().info("received a host control request from a master", action=action.__struct_config__.tag)
        try:
            await _perform(action, worker, run)
        except OSError as error:
            raise Conflict(f"{error.filename}: {error.strerror}") from error

    return RpcService(worker_rpc.HOST_CONTROL.answered_by(control))


async def _perform(action: worker_rpc.HostAction, worker: config.WorkerSection, run: RunCommand) -> None:
    match action:
        case worker_rpc.RebootAction(boot_id):
            if boot_id == (await trio.Path(_BOOT_ID).read_text()).strip():
                await run(["systemctl", "reboot"], "")
        case worker_rpc.StartMasterAction(address, token):
            await run(_join_command(worker, address), token)
        case worker_rpc.StopMasterAction(members):
            await _stop_master(members, run)
        case worker_rpc.StopWorkerAction():
            await run(["systemctl", "disable", "orchestr8-worker.service"], "")
            await trio.to_thread.run_sync(lifecycle.mark_shutdown, Path(worker.run_dir))
            await run(["systemctl", "stop", "--no-block", "orchestr8-worker.service"], "")


def _join_command(worker: config.WorkerSection, address: str) -> list[str]:
    """Return the command that joins as a master. It runs in its own unit, as the worker's is too restricted."""
    own = [f"--own-address={worker.address}"] if worker.address else []
    own += [f"--public-address={worker.public_address}"] if worker.public_address else []
    join = ["orchestr8", "join", "--master", "--start", f"--name={worker.name}", *own, "--", address]
    return ["systemd-run", "--quiet", "--wait", "--pipe", "--collect", "--setenv=HOME=/root", *join]


async def _stop_master(members: Sequence[str], run: RunCommand) -> None:
    """Stop this host's master and delete its state, which holds the cluster's keys.

    Raises Conflict if the master is still a member.
    """
    master = (await trio.to_thread.run_sync(config.load_master)).master
    if master.name in members:
        raise Conflict(f"master {master.name} is still a member: orchestr8 master remove {quote(master.name)}")
    await run(["systemctl", "disable", "--now", "orchestr8-master.service"], "")
    await trio.to_thread.run_sync(remove_tree, Path(master.data_dir))
