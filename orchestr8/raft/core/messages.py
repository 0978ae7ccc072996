"""Validates incoming Raft messages, and splits outgoing messages to fit into frames.

Most message types are pysyncobj's. We add pre_vote, pre_vote_answer, higher_term, read_probe and read_probe_answer. A
message with an unknown type or the wrong fields closes the stream that it arrived on, so later code need not validate
messages again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from orchestr8 import limits
from orchestr8.errors import RemoteProtocolError

Message = dict[str, Any]
T = TypeVar("T")

_FIELDS: dict[str, dict[str, type]] = {
    "append_entries": {"term": int, "commit_index": int},
    "next_node_idx": {"term": int, "next_node_idx": int, "reset": bool, "success": bool},
    "request_vote": {"term": int, "last_log_index": int, "last_log_term": int, "transfer": bool},
    "response_vote": {"term": int},
    "timeout_now": {"term": int},
    "pre_vote": {"term": int, "last_log_index": int, "last_log_term": int, "round": int},
    "pre_vote_answer": {"term": int, "round": int, "granted": bool},
    "higher_term": {"term": int},
    "read_probe": {"term": int, "number": int},
    "read_probe_answer": {"term": int, "number": int},
}
_ENTRIES_MAX = 4_096  # per message, because the wire protocol limits the length of arrays
_WITH_ENTRIES = {**_FIELDS["append_entries"], "prevLogIdx": int, "prevLogTerm": int, "entries": list}


def parse(value: object) -> Message:
    """Return the message if it has exactly the expected fields, else raise RemoteProtocolError."""
    if not isinstance(value, dict) or value.get("type") not in _FIELDS:
        raise RemoteProtocolError(f"raft: {str(value)[:80]!r} is not a known message")
    fields = _FIELDS[value["type"]]
    if value["type"] == "append_entries" and "prevLogIdx" in value:
        fields = _WITH_ENTRIES
    if len(value) != len(fields) + 1 or not fields.keys() <= value.keys():
        raise RemoteProtocolError(f"raft: {value['type']} has fields {sorted(map(str, value))}, not {sorted(fields)}")
    for name, kind in fields.items():
        if type(value[name]) is not kind or (kind is int and value[name] < 0):
            raise RemoteProtocolError(f"raft: {value['type']}.{name} is not a valid {kind.__name__}")
    if "entries" in value:
        value["entries"] = _parse_entries(value["prevLogIdx"], value["entries"])
    return value


def _parse_entries(previous: int, entries: list[Any]) -> list[tuple[bytes, int, int]]:
    checked = []
    for entry in entries:
        previous += 1
        match entry:
            case [bytes(command), int(index), int(term)] if index == previous and command:
                checked.append((command, index, term))
            case _:
                raise RemoteProtocolError(f"raft: entry {previous} is malformed or out of order")
    return checked


def size_bytes(message: Message) -> int:
    """Return the size of the message's entries. The other fields are negligible."""
    return sum(len(entry[0]) for entry in message.get("entries", ()))


def pieces(message: Message) -> Iterator[Message]:
    """Split a message into consecutive messages with at most limits.LOG_ENTRY_BYTES of entries each.

    The core puts up to 4 MiB plus one more entry into a message, which is more than a frame can hold.
    """
    entries = message.get("entries")
    if not entries or (len(entries) <= _ENTRIES_MAX and size_bytes(message) <= limits.LOG_ENTRY_BYTES):
        yield message
        return
    batch: list[tuple[bytes, int, int]] = []
    size = 0
    previous = (message["prevLogIdx"], message["prevLogTerm"])
    for entry in entries:
        if batch and (size + len(entry[0]) > limits.LOG_ENTRY_BYTES or len(batch) == _ENTRIES_MAX):
            yield {**message, "prevLogIdx": previous[0], "prevLogTerm": previous[1], "entries": batch}
            previous = batch[-1][1:]
            batch, size = [], 0
        batch.append(entry)
        size += len(entry[0])
    yield {**message, "prevLogIdx": previous[0], "prevLogTerm": previous[1], "entries": batch}


def take_batch(queue: deque[T], size_bytes: Callable[[T], int], bytes_max: int, count_max: int = 2**60) -> list[T]:
    """Pop items from the front of ``queue`` until the batch reaches ``bytes_max`` bytes or ``count_max`` items."""
    batch: list[T] = []
    size = 0
    while queue and len(batch) < count_max and size < bytes_max:
        batch.append(queue.popleft())
        size += size_bytes(batch[-1])
    return batch
