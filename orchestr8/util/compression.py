"""Recognizes and reads the compressed formats of the standard library."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

_FORMATS: dict[str, tuple[bytes, Callable[[Any], io.BufferedIOBase]]] = {
    "gzip": (b"\x1f\x8b", gzip.open),
    "bzip2": (b"BZh9", bz2.open),
    "xz": (b"\xfd7zXZ", lzma.open),
}


def compression_of(start: bytes) -> str:
    """Return the format of a file that begins with these bytes, or "" if it is not compressed."""
    return next((name for name, (magic, _) in _FORMATS.items() if start.startswith(magic)), "")


def decompressing(compression: str, file: Path | BinaryIO) -> io.BufferedIOBase:
    return _FORMATS[compression][1](file)


def open_decompressed(path: Path) -> io.BufferedIOBase:
    with path.open("rb") as source:
        compression = compression_of(source.read(8))
    return decompressing(compression, path) if compression else path.open("rb")
