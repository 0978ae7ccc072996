"""Streams a backup file to and from disk. Everything here blocks, so call it in a thread.

The header is not encrypted: it identifies the cluster, the creation time and the key. The encrypted body contains the
CA and its key, the masters' addresses, the cluster's network ranges, and the chunks of ``State.dump_for_backup``. No
part of a file may be used before the whole file is verified, so call ``verify`` before ``chunks``.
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
from orchestr8.pki.files import write_private_chunks
from orchestr8.store.state import State

FORMAT = 1
_LENGTH = struct.Struct(">I")
_RECORD_BYTES_MAX = limits.LOG_ENTRY_BYTES


class Header(msgspec.Struct, frozen=True, kw_only=True):
    """The unencrypted header of a backup.

    ``cluster`` is the hash of the CA's public key, as in the join tokens of that time. ``reason`` is "daily", "by
    hand", "before restore" and so on. ``build`` identifies the program that created the backup, and is "" in old files.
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
    """The data that a new cluster needs in addition to the objects.

    ``members`` maps the masters at the time of the backup to host:port, and ``epoch`` is their epoch. ``network`` is
    the [network] section of their settings. ``authorities`` (pki/authorities.py) is set if the CA has been rotated.
    """

    ca_pem: bytes
    ca_key_pem: bytes
    members: dict[str, str]
    network: dict[str, str]
    epoch: int = 0
    authorities: bytes = b""


class Verified(msgspec.Struct, frozen=True, kw_only=True):
    """A backup that was read completely and passed verification."""

    header: Header
    contents: Contents
    digest: str
    chunks: int
    objects: int


def write(path: Path, key: RecoveryKey, header: Header, contents: Contents, chunks: Iterable[bytes]) -> None:
    """Write the backup. The file appears under its name only when it is complete and durable.

    Raises OSError, in which case no file is left behind.
    """
    records = _records(msgspec.msgpack.encode(contents), chunks)
    parts = encryption.seal(key.secret, bytes.fromhex(header.salt), msgspec.json.encode(header), records)
    write_private_chunks(path, parts)


def read_header(path: Path) -> Header:
    """Return the header, which needs no key and is not verified. Raises CorruptState or OSError."""
    with path.open("rb") as file:
        return _header(file, path.name)


def check(path: Path) -> Header:
    """Verify the file's checksum, which needs no key. Raises CorruptState or OSError."""
    with path.open("rb") as file:
        encryption.header(file, path.name)  # first, so that a file of another type is not reported as damaged
        encryption.check(file, path.name)
        return _header(file, path.name)


def verify(path: Path, keys: Sequence[RecoveryKey]) -> Verified:
    """Load the backup into a separate state and compare digests. Raises CorruptState, BadRequest or OSError."""
    return load(path, keys)[0]


def load(path: Path, keys: Sequence[RecoveryKey]) -> tuple[Verified, State]:
    """Verify a backup and also return the state that it contains."""
    header = check(path)
    with path.open("rb") as file:
        records = _open(file, path.name, header, keys)
        contents = _contents(next(records, b""), path.name)
        chunk_count = 0

        def counted_chunks() -> Iterator[bytes]:
            nonlocal chunk_count
            for record in records:
                chunk_count += 1
                yield record

        state = State.load(counted_chunks())
    if state.revision != header.revision or ca.spki_sha256(contents.ca_pem) != header.cluster:
        raise CorruptState(f"{path.name}: the header does not match the contents; use another copy")
    ca.load(contents.ca_pem, contents.ca_key_pem)
    verified = Verified(
        header=header, contents=contents, digest=state.digest(), chunks=chunk_count, objects=state.count
    )
    return verified, state


def chunks(path: Path, keys: Sequence[RecoveryKey]) -> Iterator[bytes]:
    """Yield the state chunks of a backup that has passed ``verify``."""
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
        raise CorruptState(f"{name} is damaged: its header cannot be read; use another copy") from error
    if header.format != FORMAT:
        raise CorruptState(
            f"{name} has format {header.format}, but this version reads format {FORMAT}: use version {header.version}"
        )
    return header


def _open(file: BinaryIO, name: str, header: Header, keys: Sequence[RecoveryKey]) -> Iterator[bytes]:
    key = next((key for key in keys if key.id == header.key_id), None)
    if key is None:
        raise BadRequest(
            f"{name} was encrypted with recovery key {header.key_id}, which is not available here: provide it with "
            "--recovery-key-file"
        )
    return _split(encryption.unseal(key.secret, bytes.fromhex(header.salt), file, name), name)


def _contents(record: bytes, name: str) -> Contents:
    try:
        return msgspec.msgpack.decode(record, type=Contents)
    except (msgspec.MsgspecError, ValueError) as error:
        raise CorruptState(f"{name} does not have the contents of a backup: use another copy") from error


def _records(first: bytes, others: Iterable[bytes]) -> Iterator[bytes]:
    yield _LENGTH.pack(len(first)) + first
    for other in others:
        yield _LENGTH.pack(len(other)) + other


def _split(segments: Iterable[bytes], name: str) -> Iterator[bytes]:
    """Reassemble the records, which are not aligned with the encrypted segments."""
    buffer = bytearray()
    for segment in segments:
        buffer += segment
        while len(buffer) >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(buffer)
            if length > _RECORD_BYTES_MAX:
                raise CorruptState(f"{name} contains an oversized record of {length} bytes: use another copy")
            end = _LENGTH.size + length
            if len(buffer) < end:
                break
            yield bytes(buffer[_LENGTH.size : end])
            del buffer[:end]
    if buffer:
        raise CorruptState(f"{name} ends in the middle of a record: use another copy")
