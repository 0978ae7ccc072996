"""The server outside the hosts that tells each instance of the writer what to write, and keeps the ledger.

The protocol is line-based. An instance connects and sends its node's name. It answers ``list`` with all records on
its volume, followed by ``end``. It answers a number by repeating it, once the record is appended and synced.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TextIO

from tests.support.volumes.ledger import Instance, Ledger

# The writer's side, in shell.
PROTOCOL = """
echo "$NODE"
while read -r request; do
  if [ "$request" = list ]; then list_records; echo; echo end; else append_record "$request"; echo "$request"; fi
done
"""
_PAUSE_BETWEEN_RECORDS_SECONDS = 0.5  # a writer without pauses would take the emulated CPU from the worker
_ENOUGH_RECORDS = 3


class Checker:
    """Serves the writers that connect to ``listener``. Every wait fails as soon as the ledger finds a violation.

    ``connected_at`` and ``first_write_at`` hold the Unix times of these events for each instance.
    """

    def __init__(self, listener: socket.socket, wait_seconds: float) -> None:
        self._wait_seconds = wait_seconds
        self.ledger = Ledger()
        self.connected_at: dict[Instance, float] = {}
        self.first_write_at: dict[Instance, float] = {}
        self._sockets = [listener]
        self._changed = threading.Condition()
        self._is_paused = self._is_closed = False
        self._pending_reads: set[Instance] = set()
        threading.Thread(target=self._accept, args=(listener,), daemon=True).start()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            for each in self._sockets:
                with contextlib.suppress(OSError):  # the peer may have reset the connection
                    each.shutdown(socket.SHUT_RDWR)
                each.close()

    def wait_for_writes(self, node: str = "", *, replacing: Instance | None = None) -> Instance:
        """Wait until the newest instance acknowledges several more records, and return it.

        That instance must run on ``node`` and differ from ``replacing``, if these are given.
        """
        with self._changed:
            before = {instance: instance.acknowledged for instance in self.ledger.instances}

            def is_writing() -> bool:
                return any(
                    newest.acknowledged >= before.get(newest, 0) + _ENOUGH_RECORDS
                    for newest in self.ledger.instances[-1:]
                    if node in ("", newest.node) and newest is not replacing
                )

            self._wait(f"the writer acknowledges records on {node or 'any node'}", is_writing)
            return self.ledger.instances[-1]

    @contextlib.contextmanager
    def paused(self) -> Iterator[int]:
        """Stop the writes and check the volume through the newest instance. Yield the number of the last record."""
        with self._changed:
            self._is_paused = True
            self._pending_reads.add(self.ledger.instances[-1])
            self._changed.notify_all()
            self._wait("the writer has read its records", lambda: self.ledger.instances[-1] not in self._pending_reads)
        try:
            yield self.ledger.last_issued
        finally:
            with self._changed:
                self._is_paused = False
                self._changed.notify_all()

    def check_records(self, place: str, lines: Iterable[str]) -> None:
        """Check that records which were read in some other way are complete. The writes must be paused."""
        with self._changed:
            self.ledger.check_read(place, self.ledger.acknowledged, _parse_records(lines))
            self.assert_no_violations()

    def assert_no_violations(self) -> None:
        assert not self.ledger.violations, "\n".join(self.ledger.violations[:10])

    def _wait(self, what: str, holds: Callable[[], bool]) -> None:
        is_met = self._changed.wait_for(lambda: self.ledger.violations or holds(), self._wait_seconds)
        self.assert_no_violations()
        history = [(instance.node, instance.acknowledged) for instance in self.ledger.instances]
        assert is_met, f"timed out waiting until {what}; records acknowledged by each instance: {history}"

    def _accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):  # the listener was closed
            while True:
                connection, _ = listener.accept()
                with self._changed:
                    self._sockets.append(connection)
                threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError, EOFError), connection.makefile("rw", errors="replace") as stream:
            node = _receive(stream)
            with self._changed:
                instance = self.ledger.add_instance(node)
                self.connected_at[instance] = time.time()
                self._pending_reads.add(instance)
            while not self._is_closed:
                with self._changed:
                    self._changed.wait_for(
                        lambda: self._is_closed or instance in self._pending_reads or not self._is_paused
                    )
                    number = None if instance in self._pending_reads else self.ledger.issue_number()
                if number is None:
                    self._read_records(instance, stream)
                else:
                    self._write_record(instance, stream, number)
                    time.sleep(_PAUSE_BETWEEN_RECORDS_SECONDS)

    def _read_records(self, instance: Instance, stream: TextIO) -> None:
        with self._changed:
            expected = set(self.ledger.acknowledged)
        print("list", file=stream, flush=True)
        found = _parse_records(iter(lambda: _receive(stream), "end"))
        with self._changed:
            instance.found = found
            self.ledger.check_read(f"the volume on {instance.node}", expected, found)
            self._pending_reads.discard(instance)
            self._changed.notify_all()

    def _write_record(self, instance: Instance, stream: TextIO, number: int) -> None:
        print(number, file=stream, flush=True)
        answer = _receive(stream)
        with self._changed:
            self.ledger.acknowledge(instance, int(answer))
            self.first_write_at.setdefault(instance, time.time())
            self._changed.notify_all()


def _receive(stream: TextIO) -> str:
    line = stream.readline()
    if not line.endswith("\n"):
        raise EOFError
    return line.strip()


def _parse_records(lines: Iterable[str]) -> frozenset[int]:
    return frozenset(int(line) for line in lines if line.isdecimal())
