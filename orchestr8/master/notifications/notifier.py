"""Tell each channel what is due, and try again when it fails.

The leader tells of all problems, and keeps in the store what it has told. Without a quorum there is no leader, so each
master then says that itself, to the channels of the whole cluster. A cluster without channels computes nothing.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

import msgspec
import trio

from orchestr8 import limits
from orchestr8.dashboard_addresses import page_address
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.master.address_guard import AddressGuard, cluster_guard
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.notifications import decide, message, record
from orchestr8.master.notifications.channels import Channel, Settings, channels
from orchestr8.master.notifications.decide import Notice
from orchestr8.master.notifications.delivery import Deliver
from orchestr8.master.notifications.record import ChannelFailure, NotificationRecord
from orchestr8.problems import FAILURE, Problem
from orchestr8.raft.leadership import Leadership
from orchestr8.store.command import Delete, Txn
from orchestr8.wakeup import next_tick

LOOK_SECONDS = 10
_BETWEEN_TRIES_SECONDS = (5, 15, 45, 120)  # so there are five
_BETWEEN_MESSAGES_SECONDS = 30
_WHILE_FAILING_SECONDS = 300
_AT_ONCE = 3  # for the cluster's channels, and as many for those of namespaces, which thus cannot hold them up


@dataclass(slots=True)
class _Progress:
    """Holds where one channel stands. Its ``record`` is ahead of the store's while that cannot be written."""

    channel: Channel
    settings: Settings
    record: NotificationRecord
    gone_since: dict[str, dt.datetime] = field(default_factory=dict)
    sending: trio.CancelScope | None = None
    send_at: float = -float("inf")


class Notifier:
    """Sends the notifications of one master. ``server`` is its API's address, ``ranges`` are of pods and Services."""

    def __init__(self, deps: ApiDeps, deliver: Deliver, me: str, server: str, ranges: Sequence[str]) -> None:
        self.me = me
        self._deps = deps
        self._deliver = deliver
        self._page = page_address(server, "problems")
        self._ranges = ranges
        self._senders = {is_trusted: trio.CapacityLimiter(_AT_ONCE) for is_trusted in (True, False)}
        self._turns = WeakValueDictionary[str, trio.Lock]()  # slow receivers of one namespace take one place, not all

    def guard(self) -> AddressGuard:
        return cluster_guard(self._deps.store.view(), self._deps.masters.host_names(), self._ranges)

    async def send(self, channel: Channel, settings: Settings, notice: Notice, id_: str) -> None:
        """Try once. Raises Unavailable."""
        turn = trio.Lock() if channel.is_trusted else self._turns.setdefault(channel.namespace, trio.Lock())
        async with turn, self._senders[channel.is_trusted]:
            envelope = message.Envelope(id=id_, master=self.me, page=self._page, at=self._deps.clock.now())
            write = message.mail if settings.address.is_mail else message.webhook_body
            guard = None if channel.is_trusted else self.guard()
            try:
                await self._deliver(settings, write(settings, notice, envelope), guard)
            except Unavailable:
                raise
            except Exception as error:  # users choose the receiver, whose answer must not end leader after leader
                get_logger().error("unforeseen error", channel=channel.typed, exc_info=error)
                raise Unavailable("an internal error occurred; the master's log has the details") from error

    async def lead(self, leadership: Leadership) -> None:
        """Tell of all problems, until cancelled."""

        async def problems() -> Mapping[str, Problem]:
            return (await self._deps.recent_status_fn()).problems

        await self._run(problems, leadership)

    async def watch_quorum(self, quorum_problem: Callable[[], Problem | None]) -> None:
        """Tell when this master has no quorum, until cancelled."""
        since: dt.datetime | None = None

        async def problems() -> Mapping[str, Problem]:
            nonlocal since
            if (problem := quorum_problem()) is None:
                since = None
                return {}
            since = since or self._deps.clock.now()
            problem = msgspec.structs.replace(problem, hurts=f"master {self.me}", since=since)
            return {problem.id: problem}

        await self._run(problems, None)

    async def _run(self, find: Callable[[], Awaitable[Mapping[str, Problem]]], leadership: Leadership | None) -> None:
        """Look at the problems again and again. Without a ``leadership`` the records are in memory only."""
        progress: dict[str, _Progress] = {}
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep_until(next_tick(LOOK_SECONDS))
                progress = self._of_channels(progress, is_on_record=leadership is not None)
                try:
                    problems = _by_namespace(await find() if progress else {})
                except Exception as error:  # noqa: BLE001 - it reads users' objects, and so would the next leader
                    get_logger().error("the problems cannot be listed, so nobody is notified", exc_info=error)
                    continue
                for own in progress.values():
                    if notice := self._due(own, problems):
                        own.sending = trio.CancelScope()
                        nursery.start_soon(self._tell, own, notice, own.sending, leadership)
                    await trio.lowlevel.checkpoint()
                if leadership is not None:
                    await self._save(leadership, list(progress.values()))

    def _of_channels(self, before: Mapping[str, _Progress], *, is_on_record: bool) -> dict[str, _Progress]:
        """Return the progress of each usable channel by its uid. One that was changed is tried again at once."""
        view, progress = self._deps.store.view(), {}
        for channel in channels(view):
            old = before.get(channel.uid)
            if old is not None and old.channel == channel:
                progress[channel.uid] = old
            elif channel.settings is not None:
                told = (
                    old.record
                    if old is not None
                    else record.read(view, channel)
                    if is_on_record
                    else NotificationRecord()
                )
                progress[channel.uid] = _Progress(channel, channel.settings, told)
        for uid, old in before.items():
            if progress.get(uid) is not old and old.sending is not None:
                old.sending.cancel()  # its address gets no further try
        return progress

    def _due(self, own: _Progress, problems: Mapping[str | None, Mapping[str, Problem]]) -> Notice | None:
        now, settings = self._deps.clock.now(), own.settings
        wanted = {
            id_: each
            for namespace in settings.namespaces or (None,)
            for id_, each in problems.get(namespace, {}).items()
            if each.hurts != own.channel.hurts and (each.severity == FAILURE or not settings.failures_only)
        }
        own.gone_since = decide.absences(own.gone_since, own.record, wanted, now)
        if own.sending is not None or trio.current_time() < own.send_at:
            return None
        return decide.next_notice(own.record, wanted, own.gone_since, now)

    async def _tell(
        self, own: _Progress, notice: Notice, scope: trio.CancelScope, leadership: Leadership | None
    ) -> None:
        """Send the notice. What cannot be delivered stays due, and goes with the next one."""
        failure, id_ = own.record.failure, self._deps.names.uid()
        with scope:
            for wait_seconds in (0, *(_BETWEEN_TRIES_SECONDS if failure is None else ())):
                await trio.sleep(wait_seconds)
                try:
                    await self.send(own.channel, own.settings, notice, id_)
                except Unavailable as error:
                    failure = ChannelFailure(failure.since if failure else self._deps.clock.now(), error.message)
                    get_logger().warning("could not notify", channel=own.channel.typed, reason=error.message)
                else:
                    own.record = decide.after_delivery(own.record, notice, self._deps.clock.now())
                    own.send_at = trio.current_time() + _BETWEEN_MESSAGES_SECONDS
                    break
            else:
                own.record = msgspec.structs.replace(own.record, failure=failure)
                own.send_at = trio.current_time() + _WHILE_FAILING_SECONDS
            if leadership is not None:  # at once: a new leader repeats what is not on record
                await self._save(leadership, [own])
        own.sending = None

    async def _save(self, leadership: Leadership, progress: Sequence[_Progress]) -> None:
        """Write the records that differ from the stored ones, and delete those of channels that are no more."""
        deps = self._deps
        with contextlib.suppress(Orchestr8Error):  # a full store must not end notifications; the next look tries again
            for own in progress:
                if own.record != record.read(view := deps.store.view(), own.channel):
                    write = record.put(view, own.channel, own.record, deps.names.uid(), deps.clock.now())
                    await leadership.propose(Txn(deps.names.uid(), (), (write,)))
            view = deps.store.view()
            kept = set(map(record.key_of, channels(view)))
            if gone := [Delete(key) for key in record.stored_keys(view) if key not in kept]:
                await leadership.propose(Txn(deps.names.uid(), (), tuple(gone[: limits.TXN_WRITES])))


def _by_namespace(problems: Mapping[str, Problem]) -> dict[str | None, dict[str, Problem]]:
    """Return the problems of each namespace, and under None all of them."""
    grouped: dict[str | None, dict[str, Problem]] = {None: dict(problems)}
    for id_, each in problems.items():
        grouped.setdefault(each.subject.namespace, {})[id_] = each
    return grouped
