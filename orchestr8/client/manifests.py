"""Read objects from manifest files, folders and addresses. Their text is read by api/manifest_text.py."""

from __future__ import annotations

import http.client
import sys
from collections.abc import Iterable
from pathlib import Path

from orchestr8.api.manifest_text import FILE_BYTES, SUFFIXES, Manifest, ManifestError, parse, value

__all__ = ["FILE_BYTES", "Manifest", "ManifestError", "parse", "read", "value"]

_DOWNLOAD_SECONDS = 30


def read(sources: Iterable[str], *, recursive: bool = False) -> list[Manifest]:
    """Read files, folders, http(s) addresses, or ``-`` for standard input. Raises ManifestError."""
    sources = tuple(sources)
    manifests: list[Manifest] = []
    for source in sources:
        if source == "-":
            manifests += parse(sys.stdin.buffer.read(FILE_BYTES + 1), "standard input")
            continue
        if source.startswith(("http://", "https://")):
            manifests += parse(_download(source), source)
            continue
        for path in _files(source, recursive):
            try:
                with path.open("rb") as file:
                    text = file.read(FILE_BYTES + 1)
            except OSError as error:
                raise ManifestError(str(path), error.strerror or str(error)) from error
            manifests += parse(text, str(path))
    if not manifests:
        raise ManifestError(", ".join(sources), _why_nothing(sources, recursive))
    return manifests


def _why_nothing(sources: Iterable[str], recursive: bool) -> str:
    folders = [source for source in sources if Path(source).is_dir()]
    if not folders or any(_files(folder, recursive) for folder in folders):
        return "there is no object in it, it is empty or has only comments"
    is_below = any(_files(folder, recursive=True) for folder in folders)
    hint = ", but there is below it: add -R" if is_below else ""
    return f"there is no {', '.join(SUFFIXES[:-1])} or {SUFFIXES[-1]} file in this folder{hint}"


def _files(source: str, recursive: bool) -> list[Path]:
    path = Path(source)
    if not path.is_dir():
        return [path]
    inside = path.rglob("*") if recursive else path.iterdir()
    return sorted(file for file in inside if file.suffix.lower() in SUFFIXES and file.is_file())


def _download(address: str) -> bytes:
    from urllib import request  # takes longer to load than most commands take

    try:
        with request.urlopen(address, timeout=_DOWNLOAD_SECONDS) as answer:
            data: bytes = answer.read(FILE_BYTES + 1)
    except (OSError, http.client.HTTPException, ValueError) as error:
        raise ManifestError(address, f"cannot be fetched: {getattr(error, 'reason', '') or error}") from error
    return data
