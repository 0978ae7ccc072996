"""Loading of manifests from files, directories and URLs. manifests/manifest_text.py parses them."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path

from orchestr8.manifests.manifest_text import FILE_BYTES, SUFFIXES, Manifest, ManifestError, parse, value
from orchestr8.util.trees import list_tree

__all__ = ["FILE_BYTES", "Manifest", "ManifestError", "parse", "read", "value"]

_DOWNLOAD_SECONDS = 30


def read(sources: Iterable[str], *, recursive: bool = False) -> list[Manifest]:
    """Read manifests from files, directories, HTTP(S) URLs, or ``-`` for standard input. Raises ManifestError."""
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
        raise ManifestError(", ".join(sources), _explain_empty(sources, recursive))
    return manifests


def _explain_empty(sources: Iterable[str], recursive: bool) -> str:
    directories = [source for source in sources if Path(source).is_dir()]
    if not directories or any(_files(directory, recursive) for directory in directories):
        return "no objects found: the input is empty or has only comments"
    has_nested_files = any(_files(directory, recursive=True) for directory in directories)
    hint = ", but its subdirectories have some: add -R" if has_nested_files else ""
    return f"no {', '.join(SUFFIXES[:-1])} or {SUFFIXES[-1]} files in this directory{hint}"


def _files(source: str, recursive: bool) -> list[Path]:
    path = Path(source)
    if not path.is_dir():
        return [path]
    inside = list_tree(path, skip_unreadable=True) if recursive else path.iterdir()
    return sorted(file for file in inside if file.suffix.lower() in SUFFIXES and file.is_file())


def _download(url: str) -> bytes:
    from urllib import request  # imported late: it takes longer to load than most commands take to run

    from orchestr8.outbound.blocking_http import REQUEST_ERRORS

    try:
        with request.urlopen(url, timeout=_DOWNLOAD_SECONDS) as response:
            data: bytes = response.read(FILE_BYTES + 1)
    except (*REQUEST_ERRORS, ValueError) as error:
        raise ManifestError(url, f"download failed: {getattr(error, 'reason', '') or error}") from error
    return data
