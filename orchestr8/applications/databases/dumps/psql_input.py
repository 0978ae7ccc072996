"""Write statements for psql.

A dump is untrusted, and psql's backslash commands can run programs or reconnect as the superuser. psql therefore gets
each statement as a hexadecimal constant, so that even a statement that is split wrongly reaches only the server.
"""

from __future__ import annotations

import binascii
from collections.abc import Iterator

from orchestr8 import limits
from orchestr8.applications.databases.dumps.translation import encode

_PIECE_BYTES = 256 * limits.KIB
_BEFORE_DIGITS = b"pg_catalog.convert_from(pg_catalog.decode('"
_AFTER_DIGITS = b"', 'hex'), pg_catalog.pg_client_encoding())"


def newlines(count: int) -> Iterator[bytes]:
    for start in range(0, count, _PIECE_BYTES):
        yield b"\n" * min(_PIECE_BYTES, count - start)


def as_constant(text: bytes) -> Iterator[bytes]:
    yield b"select " + _BEFORE_DIGITS
    for start in range(0, len(text), _PIECE_BYTES):
        yield binascii.hexlify(text[start : start + _PIECE_BYTES])
    yield _AFTER_DIGITS + rb" \gexec \\ "


def ignoring(text: bytes, errors: str, handler: str = "null") -> bytes:
    """Return a statement that runs the text, and ignores these errors."""
    constant = _BEFORE_DIGITS + binascii.hexlify(text) + _AFTER_DIGITS
    return b"do $$ begin execute %s; exception when %s then %s; end $$" % (constant, encode(errors), encode(handler))
