"""Creates and stores the recovery key: 32 random bytes that decrypt a cluster's backups.

Operators write it down as ``O8R-`` and fourteen groups of four characters: the key and a checksum in base32. The
checksum distinguishes a typing error from a wrong key. The key is shown once, when the cluster is created. Every master
stores it with mode 0600 next to the CA's key, which grants access to everything anyway. The file has one key per line:
the first encrypts, and all decrypt.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import hashlib
import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from orchestr8.errors import BadRequest, CorruptState
from orchestr8.pki.files import write_private

FILE = "recovery.key"
KEY_BYTES = 32
_CHECKSUM_BYTES = 3  # 35 bytes with the key, which is 56 base32 characters without padding
_PREFIX = "O8R"
_LOOK_ALIKES = str.maketrans("018", "OIB")  # base32 has none of these digits, so they must be misread letters


@dataclass(frozen=True, slots=True)
class RecoveryKey:
    """A recovery key. ``repr`` does not show ``secret``, and ``id`` identifies the key without revealing it."""

    secret: bytes = field(repr=False)

    @property
    def id(self) -> str:
        return hashlib.sha256(b"orchestr8 recovery key id\0" + self.secret).hexdigest()[:16]

    def text(self) -> str:
        letters = base64.b32encode(self.secret + _checksum(self.secret)).decode()
        return "-".join([_PREFIX, *(letters[start : start + 4] for start in range(0, len(letters), 4))])


def new(source: random.Random) -> RecoveryKey:
    """Return a new key. In production, ``source`` must be the operating system's random source."""
    return RecoveryKey(source.randbytes(KEY_BYTES))


def parse(text: str) -> RecoveryKey:
    """Parse a key in upper or lower case, with or without dashes and spaces.

    Raises BadRequest, whose message does not quote the text.
    """
    letters = "".join(text.upper().replace("-", " ").split())
    if not letters.startswith(_PREFIX):
        raise BadRequest(f"this is not a recovery key: the format is {_PREFIX}-XXXX-XXXX-... with 14 groups")
    try:
        decoded = base64.b32decode(letters[len(_PREFIX) :].translate(_LOOK_ALIKES))
    except binascii.Error as error:
        raise BadRequest("the recovery key is incomplete: it must have 14 groups of four letters and digits") from error
    secret, checksum = decoded[:KEY_BYTES], decoded[KEY_BYTES:]
    if len(secret) != KEY_BYTES or checksum != _checksum(secret):
        raise BadRequest("the recovery key has a typing error: its checksum does not match; compare it group by group")
    return RecoveryKey(secret)


def load(pki: Path) -> tuple[RecoveryKey, ...]:
    """Return this host's keys, the encrypting key first, or none without a file. Raises CorruptState. Blocks."""
    try:
        lines = (pki / FILE).read_text().split("\n")
    except FileNotFoundError:
        return ()
    try:
        return tuple(parse(line) for line in lines if line.strip())
    except BadRequest as error:
        raise CorruptState(f"{pki / FILE}: {error.message}") from error


def save(pki: Path, keys: Sequence[RecoveryKey]) -> None:
    """Write this host's keys. This call blocks."""
    write_private(pki / FILE, "".join(f"{key.text()}\n" for key in dict.fromkeys(keys)).encode())


def set_aside(pki: Path) -> None:
    """Rename an unreadable key file, so that it can be replaced and inspected later. This call blocks."""
    with contextlib.suppress(OSError):
        (pki / FILE).rename(pki / f"{FILE}.unreadable")


def _checksum(secret: bytes) -> bytes:
    return hashlib.sha256(b"orchestr8 recovery key\0" + secret).digest()[:_CHECKSUM_BYTES]
