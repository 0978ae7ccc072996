"""The encrypted backup format: a plaintext header, a body that needs the recovery key, and a checksum.

    magic | header length | header | segments of 256 KiB, each AES-256-GCM with its tag | SHA-256 of all the above

Each file has its own key, derived with HKDF-SHA256 from the recovery key, a random salt and the whole header, so a
modified header produces the wrong key. A segment's nonce consists of its number and a last-segment flag. Decryption
therefore fails if segments are modified, dropped, reordered, repeated or truncated. Source: STREAM (Hoang,
Reyhanitabar, Rogaway, Vizár, "Online Authenticated-Encryption and its Nonce-Reuse Misuse-Resistance").

The checksum distinguishes a damaged file from a wrong key, and lets a host without the key check its copies.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from typing import BinaryIO

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from orchestr8.errors import CorruptState

MAGIC = b"o8backup"
SALT_BYTES = 32
SEGMENT_BYTES = 256 * 1024
HEADER_BYTES_MAX = 64 * 1024
_TAG_BYTES = 16
_LENGTH = struct.Struct(">I")
_NONCE = struct.Struct(">7xI?")
_CHECKSUM_BYTES = hashlib.sha256().digest_size


def seal(secret: bytes, salt: bytes, header: bytes, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the encrypted file in parts. ``salt`` must be random, unique, and also stored in ``header``."""
    prefix = MAGIC + _LENGTH.pack(len(header)) + header
    checksum = hashlib.sha256()
    for part in _parts(AESGCM(_file_key(secret, salt, prefix)), prefix, pieces):
        checksum.update(part)
        yield part
    yield checksum.digest()


def _parts(cipher: AESGCM, prefix: bytes, pieces: Iterable[bytes]) -> Iterator[bytes]:
    yield prefix
    buffer = bytearray()
    number = 0
    for piece in pieces:
        buffer += piece
        while len(buffer) > SEGMENT_BYTES:  # hold one segment back, to be marked as the last
            yield cipher.encrypt(_NONCE.pack(number, False), bytes(buffer[:SEGMENT_BYTES]), None)
            del buffer[:SEGMENT_BYTES]
            number += 1
    yield cipher.encrypt(_NONCE.pack(number, True), bytes(buffer), None)


def header(file: BinaryIO, name: str) -> bytes:
    """Return the header and leave ``file`` positioned after it. Only ``unseal`` authenticates the header."""
    prefix = file.read(len(MAGIC) + _LENGTH.size)
    if prefix[: len(MAGIC)] != MAGIC:
        raise CorruptState(f"{name} is not an orchestr8 backup")
    length = _LENGTH.unpack(prefix[len(MAGIC) :])[0] if len(prefix) == len(MAGIC) + _LENGTH.size else 0
    content = file.read(length) if 0 < length <= HEADER_BYTES_MAX else b""
    if not content or len(content) != length:
        raise CorruptState(f"{name} is damaged: its header is incomplete; use another copy")
    return content


def check(file: BinaryIO, name: str) -> None:
    """Raise CorruptState unless the checksum matches. ``file`` is rewound afterwards."""
    remaining = _size(file) - _CHECKSUM_BYTES
    checksum = hashlib.sha256()
    while remaining > 0 and (part := file.read(min(remaining, SEGMENT_BYTES))):
        checksum.update(part)
        remaining -= len(part)
    if remaining != 0 or file.read() != checksum.digest():
        raise CorruptState(f"{name} is damaged: it was truncated or modified; use another copy")
    file.seek(0)


def unseal(secret: bytes, salt: bytes, file: BinaryIO, name: str) -> Iterator[bytes]:
    """Yield the decrypted body in segments. The body is known to be complete only after the last segment.

    Raises CorruptState if the key is wrong or the file was modified.
    """
    end = _size(file) - _CHECKSUM_BYTES
    header_bytes = header(file, name)
    cipher = AESGCM(_file_key(secret, salt, MAGIC + _LENGTH.pack(len(header_bytes)) + header_bytes))
    number = 0
    while True:
        part = file.read(min(SEGMENT_BYTES + _TAG_BYTES, max(0, end - file.tell())))
        is_last = file.tell() >= end
        try:
            yield cipher.decrypt(_NONCE.pack(number, is_last), part, None)
        except InvalidTag as error:
            raise CorruptState(
                f"{name} cannot be decrypted: it was modified after it was created; use another copy"
            ) from error
        if is_last:
            return
        number += 1


def _file_key(secret: bytes, salt: bytes, prefix: bytes) -> bytes:
    info = b"orchestr8 backup 1\0" + hashlib.sha256(prefix).digest()
    return HKDF(algorithm=hashes.SHA256(), length=32, salt=salt, info=info).derive(secret)


def _size(file: BinaryIO) -> int:
    size = file.seek(0, 2)
    file.seek(0)
    return size
