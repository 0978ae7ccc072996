"""The leader's task that starts scheduled backups and trial restores."""

from __future__ import annotations

import trio

from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.master.volumes.backups.plan import Run, runs_to_start
from orchestr8.master.volumes.backups.runner import BackupRunner
from orchestr8.master.volumes.progress import Progress

_POLL_SECONDS = 5.0
_PAUSE_SECONDS = 60.0


async def run_volume_backups(leadership: TransactionProposer, deps: ApiDeps) -> None:
    """Run until cancelled. Cancellation closes the streams, which stops the work on the nodes."""
    busy_nodes: set[str] = set()

    async def perform(run: Run) -> None:
        try:
            with raising(Orchestr8Error, "a volume backup", volume=run.bound.volume.metadata.name):
                runner = BackupRunner(deps, leadership.propose, run.bound)
                if run.is_verification:
                    await runner.verify()
                else:
                    await runner.back_up(Progress(), is_manual=False)
                    await runner.prune()
        except Orchestr8Error as error:
            get_logger().warning("cannot back up a volume", volume=run.bound.volume.metadata.name, why=error.message)
            if run.is_verification:  # it is still due, and has no backoff of its own
                await trio.sleep(_PAUSE_SECONDS)
        finally:
            busy_nodes.discard(run.bound.node.metadata.name)

    async with trio.open_nursery() as nursery:
        while True:
            await trio.sleep(_POLL_SECONDS)
            for run in runs_to_start(deps.store.view(), busy_nodes, deps.clock.now()):
                busy_nodes.add(run.bound.node.metadata.name)
                nursery.start_soon(perform, run)
