"""Apply the migrations to the stored objects."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.migrations.table import is_any_waiting, pending_steps
from orchestr8.master.state.batches import transaction
from orchestr8.master.state.object_watch import wait_changed
from orchestr8.master.state.protocols import StateReader
from orchestr8.master.state.record_keys import UPGRADE_KEY
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Result, Txn
from orchestr8.util.names import NameGenerator

_ROUNDS = 3  # a write fails if its object changes at the same time
_RETRY_SECONDS = 30.0


async def migrate(store: StateReader, propose: Callable[[Txn], Awaitable[Result]], names: NameGenerator) -> bool:
    """Convert the stored objects, and return whether none is left to convert."""
    for _ in range(_ROUNDS):
        if not (steps := pending_steps(store.view())):
            return not is_any_waiting(store.view())
        for step in steps:
            objects = ["/".join(each.key) for each in step.writes]
            try:
                await propose(transaction(names.uid(), [step]))
            except Orchestr8Error as error:
                get_logger().warning("cannot convert objects of an earlier release", objects=objects, why=error.message)
            else:
                get_logger().info("converted objects of an earlier release", objects=objects)
    return False


async def keep_migrated(
    leadership: Leadership, store: ReplicatedStore, names: NameGenerator, *, task_status: trio.TaskStatus[None]
) -> None:
    """Migrate now, and again after each restore or step of an upgrade. It has started once the first pass is over."""
    since = store.revision
    is_complete = await migrate(store, leadership.propose, names)
    task_status.started()
    while True:
        with trio.move_on_after(math.inf if is_complete else _RETRY_SECONDS):
            await wait_changed(store, UPGRADE_KEY, since)  # a restore ends every watch
        since = store.revision
        is_complete = await migrate(store, leadership.propose, names)
