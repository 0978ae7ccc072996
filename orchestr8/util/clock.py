"""A clock that can derive the wall time from trio's clock, so that a simulation controls both.

Durations always come from ``monotonic_seconds()``. Wall time is only for values that people and other hosts read
(timestamps, certificates, cron). A step of the host's clock therefore never moves a timer. Code that compares
stored times uses ``is_future``, ``order_after`` or ``Clock.settled_now``: see docs/development/design/clock.md.
"""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
import trio

from orchestr8.util.atomic_files import replace_file
from orchestr8.util.wakeup import next_tick

LONG_AGO = dt.datetime.fromtimestamp(0, dt.UTC)
_SKEW_MAX = dt.timedelta(minutes=5)  # between hosts, beyond which `orchestr8 doctor` fails
_STEP_SECONDS_MIN = 60.0
_SETTLE_SECONDS = 86_400.0
_JUMPS_MAX = 16
_WATCH_SECONDS, _SAVE_SECONDS = 10.0, 3_600.0

_Jump = tuple[float, float]  # the Unix times before and after a step forward


class Clock:
    """Source of monotonic and wall time. Methods that read trio's clock work only inside trio's event loop."""

    def __init__(self, epoch_seconds: float | None = None) -> None:
        """``epoch_seconds`` is the wall time at trio's time 0 in a simulation. None uses the host's clock."""
        self._epoch_seconds = epoch_seconds
        self._offset_seconds: float | None = None  # wall time minus monotonic time, once ``watch_steps`` runs
        self._suspended_seconds = 0.0
        self._jumps: list[_Jump] = []
        self._sleepers: list[trio.CancelScope] = []

    @property
    def is_simulated(self) -> bool:
        """Return whether this is a simulation, whose runs would not be reproducible with threads."""
        return self._epoch_seconds is not None

    def monotonic_seconds(self) -> float:
        return trio.current_time()

    def processor_seconds(self) -> float:
        """Return this thread's CPU time. In a simulation, return trio's time, so that runs are reproducible."""
        return time.thread_time() if self._epoch_seconds is None else trio.current_time()

    def now(self) -> dt.datetime:
        """Return the wall time as an aware UTC time with microseconds."""
        if self._epoch_seconds is None:
            return dt.datetime.fromtimestamp(time.time(), dt.UTC)
        return dt.datetime.fromtimestamp(self._epoch_seconds + trio.current_time(), dt.UTC)

    def unix_millis(self) -> int:
        """Return the wall time in milliseconds since 1970."""
        return int(1000 * (time.time() if self._epoch_seconds is None else self._epoch_seconds + trio.current_time()))

    def skipped(self, since: dt.datetime = LONG_AGO) -> dt.timedelta:
        """Return how much of the time after ``since`` the clock has jumped over in the last day of running time."""
        self._detect_step()
        return dt.timedelta(seconds=self._skipped_seconds(since.timestamp()))

    def settled_now(self, since: dt.datetime = LONG_AGO) -> dt.datetime:
        """Return the time by which data expires. It omits recent jumps forward, which may yet be corrected."""
        return self.now() - self.skipped(since)

    async def sleep_unless_stepped(self, seconds: float) -> bool:
        """Sleep, but return True as soon as the wall time steps in either direction."""
        with trio.CancelScope() as scope:
            self._sleepers.append(scope)
            try:
                await trio.sleep(seconds)
            finally:
                self._sleepers.remove(scope)
        return scope.cancel_called

    async def watch_steps(self, file: Path | None, task_status: trio.TaskStatus[None]) -> None:
        """Detect steps until cancelled. Downtime looks like a jump, so the time since ``file`` was saved is one."""
        last_seen = self.now().timestamp()
        if file is not None:
            with suppress(OSError, msgspec.DecodeError):
                saved = await trio.to_thread.run_sync(file.read_bytes)
                last_seen, self._jumps = msgspec.json.decode(saved, type=tuple[float, list[_Jump]])
        self._offset_seconds = last_seen - self.monotonic_seconds()
        self._suspended_seconds = self._read_suspended_seconds()
        task_status.started()
        try:
            while True:
                await self._save(file)
                with trio.move_on_at(next_tick(_SAVE_SECONDS)):
                    while True:
                        await trio.sleep_until(next_tick(_WATCH_SECONDS))
                        self._detect_step()
        finally:
            with trio.move_on_after(1, shield=True):
                await self._save(file)

    async def _save(self, file: Path | None) -> None:
        self._detect_step()
        if file is not None:
            record = msgspec.json.encode((self.now().timestamp(), self._jumps))
            with suppress(OSError):  # an older record only delays expiry
                await trio.to_thread.run_sync(replace_file, file, record, 0o600, abandon_on_cancel=True)

    def _detect_step(self) -> None:
        if self._offset_seconds is None:
            return
        now = self.now().timestamp()
        step = now - self.monotonic_seconds() - self._offset_seconds
        self._offset_seconds += step
        suspended = self._suspended_seconds
        self._suspended_seconds = self._read_suspended_seconds()
        if abs(step) >= _STEP_SECONDS_MIN:
            step = round(step - (self._suspended_seconds - suspended))  # that time has really passed
            # A step back adds no jump, and shortens the jumps that it undoes.
            self._jumps = [(start, min(end, now)) for start, end in (*self._jumps, (now - step, now)) if start < now]
            if len(self._jumps) > _JUMPS_MAX:
                self._jumps[-2:] = [(now - self._skipped_seconds(self._jumps[-2][0]), now)]
            for scope in self._sleepers:
                scope.cancel()
        self._jumps = [
            (start, end) for start, end in self._jumps if now - end - self._skipped_seconds(end) < _SETTLE_SECONDS
        ]

    def _read_suspended_seconds(self) -> float:
        return 0.0 if self.is_simulated else time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()

    def _skipped_seconds(self, since: float) -> float:
        return sum(max(0.0, end - max(start, since)) for start, end in self._jumps)


def is_future(stored: dt.datetime, now: dt.datetime) -> bool:
    """Return whether the time of a past event lies in the future, because a clock was wrong then or is wrong now."""
    return stored - now > _SKEW_MAX


def past_time(stored: dt.datetime | None, now: dt.datetime) -> dt.datetime:
    """Return the time of a past event, or LONG_AGO if it is missing or in the future, so that nothing waits for it."""
    return LONG_AGO if stored is None or is_future(stored, now) else stored


def order_after(now: dt.datetime, earlier: Iterable[dt.datetime]) -> dt.datetime | None:
    """Return a time that sorts a new item after all ``earlier`` ones, or None if ``now`` does."""
    newest = max(earlier, default=LONG_AGO)
    return newest + dt.timedelta(seconds=1) if newest > now else None


def to_seconds(moment: dt.datetime) -> dt.datetime:
    """Truncate a time to whole seconds, the precision of Kubernetes' ``Time`` (unlike ``MicroTime``)."""
    return moment.replace(microsecond=0)
