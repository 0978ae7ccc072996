"""Encrypt the parts of an operation that its viewers must not read, under the recovery key."""

from __future__ import annotations

import base64
import hmac
import io
import zlib
from typing import TypeVar

import msgspec
import trio

from orchestr8.backup import encryption
from orchestr8.backup.key_sync import shared_key
from orchestr8.errors import Unavailable
from orchestr8.master.state.protocols import StateReader
from orchestr8.store.view import View

T = TypeVar("T")
_KEY_SECONDS, _POLL_SECONDS = 10.0, 0.1
_COMPRESSED = b"x"  # the first byte of zlib's format, with which no JSON starts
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
    key, plain = _key(view), msgspec.json.encode(value)
    plain = zlib.compress(plain) if compress else plain
    salt = hmac.digest(key, nonce.encode() + plain, "sha256")
    return base64.b64encode(b"".join(encryption.seal(key, salt, salt, [plain]))).decode()


def reveal(view: View, text: str, cls: type[T]) -> T:
    """Return the value that ``conceal`` encrypted. Raises CorruptState."""
    file = io.BytesIO(base64.b64decode(text))
    salt = encryption.header(file, _NAME)
    plain = b"".join(encryption.unseal(_key(view), salt, file, _NAME))
    return msgspec.json.decode(zlib.decompress(plain) if plain.startswith(_COMPRESSED) else plain, type=cls)


def _key(view: View) -> bytes:
    if (key := shared_key(view)) is None:
        raise Unavailable("the masters have not shared the recovery key yet: try again in a moment")
    return hmac.digest(key.secret, b"orchestr8 operation", "sha256")
