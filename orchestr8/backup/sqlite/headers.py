"""Recognises SQLite's files by their first bytes. Pure.

Source: https://sqlite.org/fileformat2.html
"""

from __future__ import annotations

HEADER_BYTES = 16
_DATABASE = b"SQLite format 3\0"
_COMPANIONS = {"-wal": (b"\x37\x7f\x06\x82", b"\x37\x7f\x06\x83"), "-journal": (b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7",)}


def database_suffix(name: str, head: bytes) -> str | None:
    """Return "" for a database, the end of the name for its WAL or journal, and None for any other file."""
    if head.startswith(_DATABASE):
        return ""
    return next((end for end, magics in _COMPANIONS.items() if name.endswith(end) and head.startswith(magics)), None)
