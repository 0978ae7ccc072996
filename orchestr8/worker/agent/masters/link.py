"""The agent's view of its masters. Only session.py updates it.

Every registration and heartbeat response lists the current addresses of all masters, and the list is saved to disk. A
worker therefore finds the cluster even if all masters have moved, one by one, since it was configured. The configured
addresses are always tried too, because they may be the only ones that still respond.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.rpc.connection import RpcConnection
from orchestr8.util.clock import Clock

MASTERS_FILE, HISTORY_FILE = "masters", "masters-history"
_MAX_ADDRESSES = 32
_ADDRESS_CHARS = 256


class MasterLink:
    """The state of this node's link to the masters.

    ``connection`` belongs to the current session and is None between sessions. ``reconnect_due`` is set when the
    session should be replaced because the host's address has changed.
    """

    def __init__(self, configured: Sequence[str], remembered: Sequence[str], clock: Clock, random: Random) -> None:
        self.book = MasterAddresses(configured, remembered, random)
        self.connection: RpcConnection | None = None
        self.reconnect_due = trio.Event()
        self.announces_addresses = False  # such a node skips no heartbeats, so that its addresses fail over quickly
        self._clock = clock
        self._answered_at = -float("inf")  # send time of the last heartbeat acknowledged by a master with quorum
        self._is_current = False  # whether the assignments were received in this session

    def addresses(self) -> tuple[str, ...]:
        """Return the addresses of all known masters, as ``host:port``."""
        return (self.book.current, *self.book.others)

    def in_touch(self) -> bool:
        """Return whether this node is connected well enough to have received the masters' latest decisions."""
        silent_seconds = self._clock.monotonic_seconds() - self._answered_at
        return self._is_current and silent_seconds <= limits.ANNOUNCER_ALONE_SECONDS

    def set_announcing(self, announces: bool) -> None:
        self.announces_addresses = announces

    def reconnect(self) -> None:
        """Request a new session, because the connection from the host's old address would hang."""
        self.reconnect_due.set()

    def answered(self, sent_at: float) -> None:
        """Record that a master with quorum acknowledged the heartbeat sent at ``sent_at``."""
        self._answered_at = sent_at

    def assignments_are_current(self, current: bool) -> None:
        """Record whether the assignments were received in this session."""
        self._is_current = current


class MasterAddresses:
    """The masters' addresses, in the order to try them.

    ``configured`` comes from the settings. ``reported`` is the last list from a master, initially loaded from disk.
    """

    def __init__(self, configured: Sequence[str], reported: Sequence[str], random: Random) -> None:
        self._configured = tuple(configured)
        self._random = random
        self.reported = tuple(reported)
        self._order = list(dict.fromkeys((*reported, *configured)))
        random.shuffle(self._order)

    @property
    def current(self) -> str:
        """Return the address that is in use or is to be tried next."""
        return self._order[0]

    @property
    def others(self) -> tuple[str, ...]:
        return tuple(self._order[1:])

    def move_current_last(self) -> None:
        """Move the current master to the end of the list after it has failed."""
        self._order.append(self._order.pop(0))

    def prefer(self, address: str) -> None:
        self._order.remove(address)
        self._order.insert(0, address)

    def update(self, addresses: Any) -> bool:
        """Adopt the addresses that a master reported, and return whether they changed.

        An invalid or empty list is ignored.
        """
        reported = read_addresses(addresses)
        if not reported or set(reported) == set(self.reported):
            return False
        self.reported = reported
        fresh = [address for address in reported if address not in self._order]
        self._random.shuffle(fresh)
        current = {*reported, *self._configured}
        self._order = [self.current, *(each for each in self.others if each in current), *fresh]
        return True

    def dump(self) -> bytes:
        return msgspec.json.encode(self.reported)


def known_masters(directory: Path, configured: tuple[str, ...]) -> tuple[str, ...]:
    """Return the last reported master addresses, followed by the configured ones. Blocking."""
    file = directory / MASTERS_FILE
    reported = load_addresses(file.read_bytes() if file.is_file() else None)
    return tuple(dict.fromkeys((*reported, *configured)))


def load_addresses(data: bytes | None) -> tuple[str, ...]:
    """Decode the output of ``dump``. Invalid data yields no addresses, which leaves the configured ones."""
    try:
        return read_addresses(msgspec.json.decode(data)) if data else ()
    except msgspec.DecodeError:
        return ()


def read_addresses(value: Any) -> tuple[str, ...]:
    """Return the strings in a list, bounded in number and length."""
    texts: Iterable[Any] = value if isinstance(value, list | tuple) else ()
    valid = [text for text in texts if isinstance(text, str) and 0 < len(text) <= _ADDRESS_CHARS]
    return tuple(dict.fromkeys(valid[:_MAX_ADDRESSES]))
