"""The leader's jobs that make scheduled backups and trial restores, and the operation that makes a manual backup."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from contextlib import AsyncExitStack
from functools import partial

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import BACKUP, CHANGES, CLAIM, OperationSpec
from orchestr8.api.storage.backup_policy import COMMAND
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.errors import Conflict
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps, FeatureDeps
from orchestr8.master.operations.requested import OperationRun
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.turns import TurnLimit
from orchestr8.master.storage import listing
from orchestr8.master.storage.backups.database_trial import try_server
from orchestr8.master.storage.backups.plan import DueRun, due_runs
from orchestr8.master.storage.backups.runner import BackupRunner
from orchestr8.master.storage.health.backups import backup_remedy
from orchestr8.master.storage.listing import BoundClaim
from orchestr8.store.view import View
from orchestr8.util.retries import Backoff

_IN_CLUSTER = TurnLimit("backups", 4)  # all nodes share the target, and often one uplink
# A recorded failure postpones the run, so this applies only to the other failures.
_PAUSE = Backoff(60, 60)


def backup_jobs(deps: ApiDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    for due in sorted(due_runs(view, deps.clock.now()), key=lambda each: each.at):
        claim, node = due.bound.claim.metadata, due.bound.node.metadata.name
        if awaits_operation(view, due.bound.claim, is_trial=due.is_trial):
            continue
        yield LeaderJob(
            key=(due.bound.volume.metadata.uid, node, due.is_trial, due.at),
            perform=partial(_verify if due.is_trial else _back_up, deps, due),
            namespace=claim.namespace,
            backoff=_PAUSE,
            shown_as=OperationSpec("TrialRestore" if due.is_trial else BACKUP, claim.name),
        )


def awaits_operation(view: View, claim: PersistentVolumeClaim, *, is_trial: bool) -> bool:
    name, requests = claim.metadata.name, unfinished_requests(view, claim.metadata.namespace)
    # Queued behind a manual backup, it would become `latest` with the risky change that the user makes next.
    if not is_trial and (BACKUP, name) in ((each.spec.type, each.spec.target) for each in requests):
        return True
    return (CLAIM, name, CHANGES) in ((u.kind, u.name, u.access) for each in requests for u in each.status.uses or ())


async def _back_up(deps: FeatureDeps, due: DueRun, run: StartedJob) -> object:
    """A command runs in a user's pod for as long as that user likes, so it does not take the node's turn.

    Each namespace prepares one backup at a time on a node, so that its dumps are fresh when they are read.
    """
    claim, node = due.bound.claim.metadata, due.bound.node.metadata.name
    prepared_at: dt.datetime | None = None
    async with AsyncExitStack() as preparing:
        if COMMAND in claim.annotations:
            await preparing.enter_async_context(run.turn(TurnLimit(("backup command", claim.namespace, node), 1)))
            run.must_finish = True
            prepared_at = await BackupRunner(deps, _current(deps, due)).prepare(run.progress)
            run.must_finish = False
        async with run.turn(*scheduled_limits(due.bound.node.metadata.name)):
            await preparing.aclose()
            run.must_finish = True
            runner = BackupRunner(deps, _current(deps, due))
            backup = await runner.back_up(run.progress, is_manual=False, prepared_at=prepared_at)
            run.progress.step("removing old backups")
            await runner.prune()
    return backup


async def _verify(deps: ApiDeps, due: DueRun, run: StartedJob) -> None:
    async with run.turn(*scheduled_limits(due.bound.node.metadata.name)):
        run.must_finish = True
        run.progress.step("reading the newest backup")
        await BackupRunner(deps, _current(deps, due)).verify(partial(try_server, deps, run.progress))


def scheduled_limits(node: str) -> tuple[TurnLimit, ...]:
    return _IN_CLUSTER, TurnLimit(("backups", node), 1)


def _current(deps: FeatureDeps, due: DueRun) -> BoundClaim:
    """Return the claim as it is after the wait for a turn."""
    claim = due.bound.claim.metadata
    bound = listing.find(deps.store.view(), claim.namespace, claim.name)
    if bound.volume.metadata.uid != due.bound.volume.metadata.uid:
        raise Conflict(f'the volume of "{claim.name}" has just been replaced')
    return msgspec.structs.replace(bound, node=due.bound.node)


async def perform_backup(run: OperationRun) -> None:
    view, namespace = run.deps.store.view(), run.operation.namespace
    bound = listing.find(view, namespace, run.operation.spec.target)
    if COMMAND in bound.claim.metadata.annotations:
        may_exec = Attributes(verb="create", group="", resource="pods", subresource="exec", namespace=namespace)
        authorization.check(run.requester, may_exec, view)
    runner = BackupRunner(run.deps, bound)
    run.may_retry = False  # the command may have side effects, and may take an hour to fail
    prepared_at = await runner.prepare(run.progress)
    run.may_retry = True
    backup = await runner.back_up(run.progress, is_manual=True, prepared_at=prepared_at)
    await run.succeed({**msgspec.to_builtins(backup), "remedy": backup_remedy(backup, bound.claim, bound.volume)})
