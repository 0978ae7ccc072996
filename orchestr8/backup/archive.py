"""Write and read a backup file piece by piece. Everything here blocks, so call it in a thread.

The header is readable by anybody: whose backup it is, when it was made, and the key's id. Encrypted are the CA with its
key, the addresses of the masters, the cluster's network ranges, and the chunks of ``State.dump_for_backup``. Nothing of
a file is used before the whole of it was verified: ``verify`` first, then ``chunks``.
"""

from __future__ import annotations

import datetime as dt
import struct
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO

import msgspec

from orchestr8 import limits
from orchestr8.backup import encryption
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import BadRequest, CorruptState
from orchestr8.pki import ca
from orchestr8.pki.files import write_private_pieces
from orchestr8.store.state import State

FORMAT = 1
_LENGTH = struct.Struct(">I")
_RECORD_BYTES_MAX = limits.LOG_ENTRY_BYTES


class Header(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a backup.

    ``cluster`` is the hash of the CA's public key, as in join tokens of that time; ``reason`` is daily, by hand,
    before restore and so on; ``build`` identifies the program that made it, "" in old files.
    """

    cluster: str
    master: str
    revision: int
    made_at: dt.datetime
    version: str
    reason: str
    key_id: str
    salt: str
    format: int = FORMAT
    build: str = ""


class Contents(msgspec.Struct, frozen=True, kw_only=True):
    """Hold what a new cluster needs besides the objects.

    ``members`` maps the masters of then to host:port, in their ``epoch``; ``network`` is the [network] section of their
    settings. ``authorities`` (pki/authorities.py) is there once the CA was rotated.
    """

    ca_pem: bytes
    ca_key_pem: bytes
    members: dict[str, str]
    network: dict[str, str]
    epoch: int = 0
    authorities: bytes = b""


class Verified(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a file that was read to its end and found good."""

    header: Header
    contents: Contents
    digest: str
    chunks: int
    objects: int


def write(path: Path, key: RecoveryKey, header: Header, contents: Contents, chunks: Iterable[bytes]) -> None:
    """Write the backup; it appears under its name when it is complete and durable.

    Raise OSError; then nothing is left.
    """
    records = _records(msgspec.msgpack.encode(contents), chunks)
    parts = encryption.seal(key.secret, bytes.fromhex(header.salt), msgspec.json.encode(header), records)
    write_private_pieces(path, parts)


def read_header(path: Path) -> Header:
    """Return the header without a key, and without any proof. Raise CorruptState, OSError."""
    with path.open("rb") as file:
        return _header(file, path.name)


def check(path: Path) -> Header:
    """Check without a key that the bytes are as they were written. Raise CorruptState, OSError."""
    with path.open("rb") as file:
        encryption.header(file, path.name)  # first, so that a file that is no backup is not called damaged
        encryption.check(file, path.name)
        return _header(file, path.name)


def verify(path: Path, keys: Sequence[RecoveryKey]) -> Verified:
    """Read everything into a separate state and compare digests. Raise CorruptState, BadRequest, OSError."""
    return load(path, keys)[0]


def load(path: Path, keys: Sequence[RecoveryKey]) -> tuple[Verified, State]:
    """Verify a backup and also return the state that it holds."""
    header = check(path)
    with path.open("rb") as file:
        records = _open(file, path.name, header, keys)
        contents = _contents(next(records, b""), path.name)
        chunk_count = 0

        def each() -> Iterator[bytes]:
            nonlocal chunk_count
            for record in records:
                chunk_count += 1
                yield record

        state = State.load(each())
    if state.revision != header.revision or ca.spki_sha256(contents.ca_pem) != header.cluster:
        raise CorruptState(f"{path.name}: what it says of itself is not what it holds; take another copy")
    ca.load(contents.ca_pem, contents.ca_key_pem)
    verified = Verified(
        header=header, contents=contents, digest=state.digest(), chunks=chunk_count, objects=state.count
    )
    return verified, state


def chunks(path: Path, keys: Sequence[RecoveryKey]) -> Iterator[bytes]:
    """Return the state's chunks of a backup that ``verify`` found good."""
    header = read_header(path)
    with path.open("rb") as file:
        records = _open(file, path.name, header, keys)
        next(records)
        yield from records


def _header(file: BinaryIO, name: str) -> Header:
    try:
        header = msgspec.json.decode(encryption.header(file, name), type=Header)
        bytes.fromhex(header.salt)
    except (msgspec.MsgspecError, ValueError) as error:
        raise CorruptState(f"{name} is damaged: its header cannot be read; take another copy") from error
    if header.format != FORMAT:
        raise CorruptState(
            f"{name} has format {header.format}, this version reads {FORMAT}: use version {header.version}"
        )
    return header


def _open(file: BinaryIO, name: str, header: Header, keys: Sequence[RecoveryKey]) -> Iterator[bytes]:
    key = next((key for key in keys if key.id == header.key_id), None)
    if key is None:
        raise BadRequest(
            f"{name} was sealed with recovery key {header.key_id}, which is not here: give it with --recovery-key-file"
        )
    return _split(encryption.unseal(key.secret, bytes.fromhex(header.salt), file, name), name)


def _contents(record: bytes, name: str) -> Contents:
    try:
        return msgspec.msgpack.decode(record, type=Contents)
    except (msgspec.MsgspecError, ValueError) as error:
        raise CorruptState(f"{name} does not hold what a backup holds: take another copy") from error


def _records(first: bytes, others: Iterable[bytes]) -> Iterator[bytes]:
    yield _LENGTH.pack(len(first)) + first
    for other in others:
        yield _LENGTH.pack(len(other)) + other


def _split(pieces: Iterable[bytes], name: str) -> Iterator[bytes]:
    """Return the records again, wherever the encrypted segments were cut."""
    waiting = bytearray()
    for piece in pieces:
        waiting += piece
        while len(waiting) >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(waiting)
            if length > _RECORD_BYTES_MAX:
                raise CorruptState(f"{name} holds a record of {length} bytes: take another copy")
            end = _LENGTH.size + length
            if len(waiting) < end:
                break
            yield bytes(waiting[_LENGTH.size : end])
            del waiting[:end]
    if waiting:
        raise CorruptState(f"{name} ends within a record: take another copy")
