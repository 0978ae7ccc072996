"""Send due notifications to each channel, and retry failed deliveries.

The leader reports all problems and records in the store what it has sent. Without a quorum there is no leader, so each
master reports the lost quorum itself, to the cluster-wide channels. Only the leader calls heartbeat channels. If there
are no channels, no problems are computed.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from weakref import WeakValueDictionary

import msgspec
import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary, raising, run_with_restarts
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.notifications import decide, heartbeats, message, record, webhooks
from orchestr8.master.notifications.channels import Channel, Settings, channels
from orchestr8.master.notifications.crash_logs import lost_owner_removals, with_crash_logs
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.record import ChannelFailure, NotificationRecord
from orchestr8.master.policy.address_guard import AddressGuard, cluster_guard
from orchestr8.problems import Problem
from orchestr8.raft.leadership import Leadership
from orchestr8.store.command import Delete, Txn
from orchestr8.util.dashboard_urls import page_address
from orchestr8.util.wakeup import next_tick

Deliver = Callable[[Settings, message.EncodedNotice, AddressGuard | None], Awaitable[str]]
POLL_SECONDS = 10
_RETRY_DELAYS_SECONDS = (5, 15, 45, 120)  # five attempts in total
_BETWEEN_MESSAGES_SECONDS = 30
_WHILE_FAILING_SECONDS = 300
# Applies separately to cluster-wide and namespace channels, and to alerts and heartbeats, so that none delays another.
_CONCURRENT_SENDS = 3


async def deliver_over_network(settings: Settings, encoded: message.EncodedNotice, guard: AddressGuard | None) -> str:
    from orchestr8.master.notifications.delivery import deliver  # see optional_features.py

    return await deliver(settings, encoded, guard)


@dataclass(slots=True)
class _ChannelState:
    """The delivery state of one channel. ``record`` is newer than the stored copy while the store is not writable."""

    channel: Channel
    settings: Settings
    record: NotificationRecord
    changed_at: dict[str, dt.datetime] = field(default_factory=dict)
    sending: trio.CancelScope | None = None
    send_at: float = -float("inf")
    failing_since: dt.datetime | None = None  # of a heartbeat, whose first failures are not recorded


class Notifier:
    """Sends one master's notifications. ``server`` is its API URL; ``ranges`` are the pod and Service CIDRs."""

    def __init__(self, deps: ApiDeps, deliver: Deliver, me: str, server: str, ranges: Sequence[str]) -> None:
        self.me = me
        self._deps = deps
        self._deliver = deliver
        self._page = page_address(server, "problems")
        self._ranges = ranges
        self._senders = {each: trio.CapacityLimiter(_CONCURRENT_SENDS) for each in product((True, False), repeat=2)}
        # Slow receivers in one namespace occupy only one sender slot.
        self._namespace_locks = WeakValueDictionary[tuple[str, bool], trio.Lock]()

    def guard(self) -> AddressGuard:
        return cluster_guard(self._deps.store.view(), self._deps.masters.host_names(), self._ranges)

    async def send(self, channel: Channel, settings: Settings, notice: Notice, id_: str) -> str:
        """Make one delivery attempt. Return the flaw of a partial delivery, or "". Raises Unavailable."""
        queue = channel.namespace, settings.is_heartbeat
        lock = trio.Lock() if channel.is_trusted else self._namespace_locks.setdefault(queue, trio.Lock())
        async with lock, self._senders[channel.is_trusted, settings.is_heartbeat]:
            envelope = message.Envelope(id=id_, master=self.me, page=self._page, at=self._deps.clock.now())
            write = message.mail if settings.address.is_mail else webhooks.build_request
            guard = None if channel.is_trusted else self.guard()
            with raising(Unavailable, "a notification", Unavailable, channel=channel.typed):
                notice = await with_crash_logs(self._deps, channel, notice)
                return await self._deliver(settings, write(settings, notice, envelope), guard)

    async def lead(self, leadership: Leadership) -> None:
        """Report all problems until cancelled."""

        async def problems() -> Mapping[str, Problem]:
            return (await self._deps.recent_status_fn()).problems

        await run_with_restarts("the notifier", self._run, problems, leadership)

    async def watch_quorum(self, quorum_problem: Callable[[], Problem | None]) -> None:
        """Report when this master has no quorum, until cancelled."""
        since: dt.datetime | None = None

        async def problems() -> Mapping[str, Problem]:
            nonlocal since
            if (problem := quorum_problem()) is None:
                since = None
                return {}
            since = since or self._deps.clock.now()
            problem = msgspec.structs.replace(problem, hurts=f"master {self.me}", since=since)
            return {problem.id: problem}

        await run_with_restarts("the notifier", self._run, problems, None)

    async def _run(self, find: Callable[[], Awaitable[Mapping[str, Problem]]], leadership: Leadership | None) -> None:
        """Poll for problems and send notifications. Without ``leadership``, records are kept only in memory."""
        progress: dict[str, _ChannelState] = {}
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep_until(next_tick(POLL_SECONDS))
                progress = self._channel_states(progress, is_persistent=leadership is not None)
                with ErrorBoundary("listing the problems for notifications") as boundary:
                    problems = _by_namespace(await find() if progress else {})
                if boundary.message:
                    continue
                for state in progress.values():
                    if state.settings.is_heartbeat:
                        if leadership is not None and self._is_heartbeat_due(state, problems):
                            state.sending = trio.CancelScope()
                            nursery.start_soon(self._send_heartbeat, state, state.sending)
                    elif notice := self._due_notice(state, problems):
                        state.sending = trio.CancelScope()
                        nursery.start_soon(self._send_with_retries, state, notice, state.sending, leadership)
                    await trio.lowlevel.checkpoint()
                if leadership is not None:
                    await self._save(leadership, list(progress.values()))

    def _channel_states(self, before: Mapping[str, _ChannelState], *, is_persistent: bool) -> dict[str, _ChannelState]:
        """Return the state of each usable channel by UID. A channel that was edited is retried immediately."""
        view, progress = self._deps.store.view(), {}
        for channel in channels(view):
            old = before.get(channel.uid)
            if old is not None and old.channel == channel:
                progress[channel.uid] = old
            elif channel.settings is not None:
                last_record = (
                    old.record
                    if old is not None
                    else record.read(view, channel)
                    if is_persistent
                    else NotificationRecord()
                )
                last_record = msgspec.structs.replace(last_record, retrying="")  # those attempts have ended
                progress[channel.uid] = _ChannelState(channel, channel.settings, last_record)
        for uid, old in before.items():
            if progress.get(uid) is not old and old.sending is not None:
                old.sending.cancel()  # stop retrying the old address
        return progress

    def _due_notice(self, state: _ChannelState, problems: Mapping[str | None, Mapping[str, Problem]]) -> Notice | None:
        now, wanted = self._deps.clock.now(), _subscribed_problems(state, problems)
        state.changed_at = decide.change_times(state.changed_at, state.record, wanted, now)
        if state.sending is not None or trio.current_time() < state.send_at:
            return None
        return decide.next_notice(state.record, wanted, state.changed_at, now)

    def _is_heartbeat_due(self, state: _ChannelState, problems: Mapping[str | None, Mapping[str, Problem]]) -> bool:
        if reason := heartbeats.pause_reason(_subscribed_problems(state, problems).values(), self._deps.clock.now()):
            state.record, state.failing_since = NotificationRecord(paused=reason, sent_at=state.record.sent_at), None
        return not reason and state.sending is None and trio.current_time() >= state.send_at

    async def _send_heartbeat(self, state: _ChannelState, scope: trio.CancelScope) -> None:
        state.send_at = trio.current_time() + heartbeats.INTERVAL_SECONDS - POLL_SECONDS / 2  # a poll can be early
        failure, now = None, self._deps.clock.now()
        with scope:
            try:
                await self.send(state.channel, state.settings, Notice(), "")
            except Unavailable as error:
                failure = ChannelFailure(state.failing_since or now, error.message)
                get_logger().warning("heartbeat failed", channel=state.channel.typed, reason=error.message)
            state.failing_since = failure.since if failure is not None else None
            state.record = heartbeats.after_call(state.record, failure, now)
        state.sending = None

    async def _send_with_retries(
        self, state: _ChannelState, notice: Notice, scope: trio.CancelScope, leadership: Leadership | None
    ) -> None:
        """Send the notice with retries. Undelivered problems stay due and are included in the next notice."""
        failure, id_ = state.record.failure, self._deps.names.uid()
        with scope:
            for wait_seconds in (0, *(_RETRY_DELAYS_SECONDS if failure is None else ())):
                await trio.sleep(wait_seconds)
                try:
                    if flaw := await self.send(state.channel, state.settings, notice, id_):
                        get_logger().warning("notification partly delivered", channel=state.channel.typed, reason=flaw)
                except Unavailable as error:
                    failure = ChannelFailure(failure.since if failure else self._deps.clock.now(), error.message)
                    get_logger().warning("notification failed", channel=state.channel.typed, reason=error.message)
                    state.record = msgspec.structs.replace(state.record, retrying=error.message)
                else:
                    state.record = decide.after_delivery(state.record, notice, self._deps.clock.now())
                    state.send_at = trio.current_time() + _BETWEEN_MESSAGES_SECONDS
                    break
            else:
                state.record = msgspec.structs.replace(state.record, failure=failure, retrying="")
                state.send_at = trio.current_time() + _WHILE_FAILING_SECONDS
            if leadership is not None:  # save now, because a new leader resends anything that is not recorded
                await self._save(leadership, [state])
        state.sending = None

    async def _save(self, leadership: Leadership, progress: Sequence[_ChannelState]) -> None:
        """Write the records that have changed. Delete the records of removed channels, and owners who lost access."""
        deps = self._deps
        # A full store must not stop notifications. The next poll retries the write.
        with contextlib.suppress(Orchestr8Error):
            for state in progress:
                if state.record != record.read(view := deps.store.view(), state.channel):
                    write = record.put(view, state.channel, state.record, deps.names.uid(), deps.clock.now())
                    await leadership.propose(Txn(deps.names.uid(), (), (write,)))
            if orphans := [Delete(key) for key in record.orphaned_keys(deps.store.view())]:
                await leadership.propose(Txn(deps.names.uid(), (), tuple(orphans[: limits.TXN_WRITES])))
            for removal in lost_owner_removals(deps):
                await leadership.propose(removal)


def _subscribed_problems(
    state: _ChannelState, problems: Mapping[str | None, Mapping[str, Problem]]
) -> dict[str, Problem]:
    return {
        id_: each
        for namespace in state.settings.namespaces or (None,)
        for id_, each in problems.get(namespace, {}).items()
        if each.hurts != state.channel.hurts and state.settings.wants(each)
    }


def _by_namespace(problems: Mapping[str, Problem]) -> dict[str | None, dict[str, Problem]]:
    """Return the problems by namespace. The key None has all of them."""
    grouped: dict[str | None, dict[str, Problem]] = {None: dict(problems)}
    for id_, each in problems.items():
        grouped.setdefault(each.subject.namespace, {})[id_] = each
    return grouped
