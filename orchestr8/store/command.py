"""Define the commands that may change the replicated state, and how they are encoded in a log entry.

A transaction is the only write: compares and writes, all or nothing. A claim makes one master the leader and gives it a
number; the state itself refuses a transaction with an older number, so a deposed leader's late work is harmless. A
restore carries a whole state through the log: Stage by Stage into a staging area, then one Swap.

One log entry is a batch: a msgpack array of commands, each tagged with its type. Stage, Swap and Raise are used only
where every master knows them, because an older version could not read an entry that holds one. Everything here is pure.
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
    """Identify an object by kind as in Kubernetes (``Pod``), namespace ("" for cluster scope) and name."""

    kind: str
    namespace: str
    name: str


class Compare(msgspec.Struct, frozen=True, array_like=True):
    """Require a revision of a key: ABSENT, PRESENT, or the revision of its last write."""

    key: Key
    revision: int


class Put(msgspec.Struct, frozen=True, array_like=True, tag="put"):
    """Write an object. ``data`` is its whole JSON without a resourceVersion, which would be ignored."""

    key: Key
    data: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, tag="delete"):
    """Remove the key at once, or fail with NotFound."""

    key: Key


class Txn(msgspec.Struct, frozen=True, array_like=True, tag="txn"):
    """Make all writes if all compares hold, else none.

    ``request_id`` is unique per intent and stays the same in a retry; "" is never remembered. ``claim`` is 0 for
    everything but leader-only work. ``author`` is the user who asked for it, "" for the cluster's own work, and
    ``unix_millis`` the time of the master that proposed it. These two never touch the state, so that masters of older
    versions, which skip what follows ``claim``, stay in step.
    """

    request_id: str
    compares: tuple[Compare, ...]
    writes: tuple[Put | Delete, ...]
    claim: int = 0
    author: str = ""
    unix_millis: int = 0


class LeaderClaim(msgspec.Struct, frozen=True, array_like=True, tag="claim"):
    """Make ``master`` the leader from here on; the result carries its claim number."""

    request_id: str
    master: str


class StageChunk(msgspec.Struct, frozen=True, array_like=True, tag="stage"):
    """Stage chunk ``number`` (from 0, in order) of the dump that restore ``restore_id`` will put in place."""

    request_id: str
    restore_id: str
    number: int
    chunk: bytes


class SwapState(msgspec.Struct, frozen=True, array_like=True, tag="swap"):
    """Replace all objects at once with what was staged: ``chunks`` chunks of the state with ``digest``."""

    request_id: str
    restore_id: str
    chunks: int
    digest: str


class RaiseLevel(msgspec.Struct, frozen=True, array_like=True, tag="raise"):
    """Allow the state to hold the kinds of feature level ``level`` (api/kinds.py), because every master knows them."""

    request_id: str
    level: int


class Result(msgspec.Struct, frozen=True, array_like=True):
    """Report what became of a command.

    ``revision`` is that of the last write, or the state's if nothing was written; ``error`` is "" or a code of
    errors.py.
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
    """Return one command as it stands in a batch. Raise LimitExceeded if it is too large."""
    encoded = encode_batch([command])[len(_ARRAY_OF_ONE) :]
    if len(encoded) > limits.TXN_BYTES:
        raise LimitExceeded(f"a transaction of {len(encoded)} bytes: at most {limits.TXN_BYTES}")
    return encoded


def decode_command(data: bytes) -> Command:
    """Return the command that ``encode_command`` wrote, or raise BadRequest."""
    return decode_batch(_ARRAY_OF_ONE + data)[0]


def decode_batch(entry: bytes) -> tuple[Command, ...]:
    """Return the commands of an entry, or raise BadRequest for anything that ``encode_batch`` does not write."""
    try:
        return _commands.decode(entry)
    except (msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
        raise BadRequest(f"log entry of {len(entry)} bytes is not a batch of commands: {error}") from error


def describe(key: Key) -> str:
    """Name an object as Kubernetes does in a message: ``deployments.apps "web"``."""
    try:
        kind = kinds.by_name(key.kind)
    except NotFound:
        return f'{key.kind} "{key.name}"'
    return f'{kind.plural}.{kind.group} "{key.name}"' if kind.group else f'{kind.plural} "{key.name}"'
