"""The leader's task that starts scheduled backups and trial restores."""

from __future__ import annotations

import itertools

import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.error_boundary import raising
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.state.protocols import TransactionProposer
from orchestr8.master.storage.backups.plan import Activity, BackupPhase, Run, due_runs, runs_to_start
from orchestr8.master.storage.backups.runner import BackupRunner
from orchestr8.master.storage.progress import Progress
from orchestr8.util.wakeup import Wakeup

_POLL_SECONDS = 5.0
_PAUSE_SECONDS = 60.0


async def run_volume_backups(leadership: TransactionProposer, deps: FeatureDeps) -> None:
    """Run until cancelled. Cancellation closes the streams, which stops the work on the nodes."""
    activity, command_finished, turns = Activity(), Wakeup(), itertools.count(1)

    async def perform(run: Run) -> None:
        runner = BackupRunner(deps, leadership.propose, run.bound)
        match run.phase:
            case BackupPhase.COMMAND:
                activity.prepared[run.uid] = await runner.prepare(Progress())
                command_finished.set()
            case BackupPhase.BACKUP:
                await runner.back_up(Progress(), is_manual=False, prepared_at=activity.prepared.pop(run.uid, None))
                await runner.prune()
            case BackupPhase.VERIFICATION:
                await runner.verify()

    async def supervise(run: Run) -> None:
        needs_pause = False
        try:
            with raising(Orchestr8Error, "a volume backup", volume=run.bound.volume.metadata.name):
                await perform(run)
        except Orchestr8Error as error:
            get_logger().warning("cannot back up a volume", volume=run.bound.volume.metadata.name, why=error.message)
            # The run is still due, and neither a verification nor a failure that was not recorded has its own backoff.
            needs_pause = run.phase is BackupPhase.VERIFICATION or error.code == Orchestr8Error.code
        del activity.running[run.uid]
        if needs_pause:
            activity.paused.add(run.uid)
            await trio.sleep(_PAUSE_SECONDS)
            activity.paused.remove(run.uid)

    async with trio.open_nursery() as nursery:
        while True:
            with trio.move_on_after(_POLL_SECONDS):
                await command_finished.wait()
            view = deps.store.view()
            due = list(due_runs(view, deps.clock.now()))
            # A backup that could not follow its command, for example because its node is down, repeats the command.
            for uid in (
                activity.prepared.keys()
                - activity.running.keys()
                - {run.uid for run in due if run.phase is BackupPhase.COMMAND}
            ):
                del activity.prepared[uid]
            for name in [name for name in activity.last_turns if view.get(Namespace, "", name) is None]:
                del activity.last_turns[name]
            for run in runs_to_start(due, activity):
                activity.running[run.uid] = run
                if run.phase is not BackupPhase.COMMAND:
                    activity.last_turns[run.namespace] = next(turns)
                nursery.start_soon(supervise, run)
