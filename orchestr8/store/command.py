"""The commands that change the replicated state, and their encoding in a log entry. Pure.

All object writes are transactions: a set of comparisons and writes that is applied atomically. A claim records a new
leader and assigns it a number. The state machine rejects transactions with an older number, so late work from a former
leader is harmless. A restore sends a whole state through the log: each StageChunk adds to a staging area, and one
SwapState installs it.

A log entry is a batch: a msgpack array of commands, each tagged with its type. A new type needs a feature level,
because a master cannot decode an entry that contains a type which it does not know.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.errors import BadRequest, LimitExceeded, NotFound

ABSENT = 0  # Compare.revision: the key must not exist
PRESENT = -1  # Compare.revision: the key must exist, at any revision
REQUEST_ID_CHARS = 128
_ARRAY_OF_ONE = b"\x91"  # the msgpack header of an array with one element


class Key(NamedTuple):
    """The identity of an object: its Kubernetes kind (``Pod``), namespace ("" if cluster-scoped) and name."""

    kind: str
    namespace: str
    name: str


class Compare(msgspec.Struct, frozen=True, array_like=True):
    """A precondition on a key: ABSENT, PRESENT, or the revision of its last write."""

    key: Key
    revision: int


class Put(msgspec.Struct, frozen=True, array_like=True, tag="put"):
    """Write an object. ``data`` is its complete JSON; a resourceVersion in it would be ignored."""

    key: Key
    data: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, tag="delete"):
    """Delete the key immediately, or fail with NotFound."""

    key: Key


class Txn(msgspec.Struct, frozen=True, array_like=True, tag="txn"):
    """Apply all writes if all comparisons hold, and none otherwise.

    ``request_id`` is unique per operation and stays the same across retries; "" disables deduplication. ``claim`` is 0
    except for leader-only work. ``author`` is the requesting user, or "" for the cluster's own work. ``unix_millis`` is
    the time on the proposing master. These last two serve the history, and never affect the state.
    """

    request_id: str
    compares: tuple[Compare, ...]
    writes: tuple[Put | Delete, ...]
    claim: int = 0
    author: str = ""
    unix_millis: int = 0


class LeaderClaim(msgspec.Struct, frozen=True, array_like=True, tag="claim"):
    """Record ``master`` as the leader. The result contains its claim number."""

    request_id: str
    master: str


class StageChunk(msgspec.Struct, frozen=True, array_like=True, tag="stage"):
    """Stage chunk ``number`` (in order, from 0) of the dump that the restore ``restore_id`` will install."""

    request_id: str
    restore_id: str
    number: int
    chunk: bytes


class SwapState(msgspec.Struct, frozen=True, array_like=True, tag="swap"):
    """Atomically replace all objects with the staged state, which must have ``chunks`` chunks and ``digest``."""

    request_id: str
    restore_id: str
    chunks: int
    digest: str


class RaiseLevel(msgspec.Struct, frozen=True, array_like=True, tag="raise"):
    """Allow the kinds of feature level ``level`` (api/kinds.py), now that every master supports them."""

    request_id: str
    level: int


class Result(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The outcome of a command.

    ``revision`` is the revision of its last write, or the current revision if it wrote nothing. ``error`` is "" or a
    code from errors.py.
    """

    revision: int
    error: str = ""
    message: str = ""
    claim: int = 0


Command = Txn | LeaderClaim | StageChunk | SwapState | RaiseLevel

_encoder = msgspec.msgpack.Encoder()
_commands = msgspec.msgpack.Decoder(tuple[Command, ...])


def encode_batch(commands: Sequence[Command]) -> bytes:
    """Return one log entry. The caller keeps it within limits.LOG_ENTRY_BYTES."""
    return _encoder.encode(commands)


def encode_command(command: Command) -> bytes:
    """Encode one command as an element of a batch. Raises LimitExceeded if it is too large."""
    encoded = encode_batch([command])[len(_ARRAY_OF_ONE) :]
    if len(encoded) > limits.TXN_BYTES:
        raise LimitExceeded(f"the transaction has {len(encoded)} bytes; the limit is {limits.TXN_BYTES}")
    return encoded


def decode_command(data: bytes) -> Command:
    """Return the command that ``encode_command`` wrote, or raise BadRequest."""
    return decode_batch(_ARRAY_OF_ONE + data)[0]


def decode_batch(entry: bytes) -> tuple[Command, ...]:
    """Return the commands of an entry, or raise BadRequest if it is not valid output of ``encode_batch``."""
    try:
        return _commands.decode(entry)
    except (msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
        raise BadRequest(f"log entry of {len(entry)} bytes is not a batch of commands: {error}") from error


def describe(key: Key) -> str:
    """Format an object's name as Kubernetes does in messages: ``deployments.apps "web"``."""
    try:
        kind = kinds.by_name(key.kind)
    except NotFound:
        return f'{key.kind} "{key.name}"'
    return f'{kind.plural}.{kind.group} "{key.name}"' if kind.group else f'{kind.plural} "{key.name}"'
