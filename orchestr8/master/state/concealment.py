"""Encrypt the parts of an operation that its viewers must not read, under the recovery key."""

from __future__ import annotations

import base64
import hmac
import io
import re
import zlib
from typing import TypeVar

import msgspec
import trio

from orchestr8.backup import encryption
from orchestr8.backup.key_sync import shared_key
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.errors import CorruptState, Unavailable
from orchestr8.master.state.protocols import StateReader
from orchestr8.store.view import View

T = TypeVar("T")
_KEY_SECONDS, _POLL_SECONDS = 10.0, 0.1
_COMPRESSED = b"x"  # the first byte of zlib's format, with which no JSON starts
_CONCEALED = re.compile(rb"bzhiYWNrdXAA[A-Za-z0-9+/]+={0,2}")  # begins with encryption.MAGIC in base64
_NAME = "the content of the operation"


async def wait_for_key(store: StateReader) -> None:
    """Wait a moment if the cluster has only just been created."""
    with trio.move_on_after(_KEY_SECONDS):
        while shared_key(store.view()) is None:  # noqa: ASYNC110 - it lasts for a cluster's first seconds
            await trio.sleep(_POLL_SECONDS)


def conceal(view: View, value: object, nonce: str, *, compress: bool = False) -> str:
    """Return the encrypted value. ``nonce`` must be unique, and hides whether two values are equal.

    ``compress`` is for values that can be large.
    """
    return _encrypt(_key(view), msgspec.json.encode(value), nonce.encode(), compress=compress).decode()


def reveal(view: View, text: str, cls: type[T]) -> T:
    """Return the value that ``conceal`` encrypted. Raises CorruptState."""
    return msgspec.json.decode(_decrypt(_key(view), text.encode())[0], type=cls)


def reconcealed(document: bytes, old: RecoveryKey, new: RecoveryKey) -> bytes:
    """Return JSON with its concealed values, and those inside them, encrypted under another recovery key."""

    def convert(found: re.Match[bytes]) -> bytes:
        try:
            plain, is_compressed = _decrypt(_derive(old), found[0])
        except (CorruptState, ValueError):  # a user's text that only looks like ours
            return found[0]
        return _encrypt(_derive(new), reconcealed(plain, old, new), found[0], compress=is_compressed)

    return _CONCEALED.sub(convert, document)


def _encrypt(key: bytes, plain: bytes, nonce: bytes, *, compress: bool) -> bytes:
    plain = zlib.compress(plain) if compress else plain
    salt = hmac.digest(key, nonce + plain, "sha256")
    return base64.b64encode(b"".join(encryption.seal(key, salt, salt, [plain])))


def _decrypt(key: bytes, text: bytes) -> tuple[bytes, bool]:
    """Return the JSON, and whether it was compressed."""
    file = io.BytesIO(base64.b64decode(text))
    salt = encryption.header(file, _NAME)
    plain = b"".join(encryption.unseal(key, salt, file, _NAME))
    return (zlib.decompress(plain), True) if plain.startswith(_COMPRESSED) else (plain, False)


def _key(view: View) -> bytes:
    if (key := shared_key(view)) is None:
        raise Unavailable("the masters have not shared the recovery key yet: try again in a moment")
    return _derive(key)


def _derive(key: RecoveryKey) -> bytes:
    return hmac.digest(key.secret, b"orchestr8 operation", "sha256")
