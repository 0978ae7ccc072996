"""The directory of an exported application: its layout, its index and its checksums.

SHA256SUMS is written last, and the file INCOMPLETE is removed after that.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import os
import re
import shlex
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from orchestr8.api.application import GitSource
from orchestr8.cli.data.volumes.tar_files import LocalArchive
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import INVALID_MANIFEST, Failure
from orchestr8.util.atomic_files import replace_file, sync_directory
from orchestr8.util.trees import remove_tree

INDEX, OBJECTS, README, CHECKSUMS = "export.json", "objects.yaml", "README.md", "SHA256SUMS"
FORMAT = 1
CONFLICT = 4
_INCOMPLETE = "INCOMPLETE"
_INCOMPLETE_TEXT = b"`orchestr8 export` has not finished writing this directory. Run it again.\n"
_SUBDIRECTORIES = ("kubernetes", "images", "volumes", "databases")
_SMALL_FILE_BYTES = 16 << 20
_Name = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9][a-z0-9.-]{0,252}\Z")]  # it becomes part of a path


class ExportedImage(msgspec.Struct, frozen=True, kw_only=True):
    """``name`` is the one in the manifests, and ``digest`` that of the image's manifest."""

    name: str
    digest: Annotated[str, msgspec.Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]
    annotations: dict[str, str] = {}

    @property
    def file(self) -> str:
        repository = re.sub(r"[^a-z0-9]+", "-", self.name.rpartition("/")[2].partition(":")[0])
        return f"images/{repository}-{self.digest.removeprefix('sha256:')[:12]}.tar"


class ExportIndex(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``volumes`` names the claims that have a tar file, and ``databases`` those databases that have a dump.

    A database that has both is loaded from its files. ``project`` is the label of a Compose project.
    """

    format: int
    id: _Name
    application: _Name
    namespace: _Name
    project: str = ""
    exported_at: dt.datetime
    is_stopped: bool = False
    images: tuple[ExportedImage, ...] = ()
    volumes: tuple[_Name, ...] = ()
    databases: tuple[_Name, ...] = ()
    git: GitSource | None = None
    warnings: tuple[str, ...] = ()


class _Format(msgspec.Struct):
    format: int


def volume_file(claim: str) -> str:
    return f"volumes/{claim}.tar"


def dump_file(database: str) -> str:
    return f"databases/{database}.sql"


class NewExport:
    """A directory that is being written. Creating this object only checks it. Raises Failure or OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: list[str] = []
        self.known_checksums: dict[str, str] = {}  # by name, for the files that need not be read again
        if not path.exists():
            return
        if not path.is_dir() or path.stat().st_uid != os.geteuid():
            raise Failure(f"{path} is not a directory of yours", "specify a new directory", CONFLICT)
        names = {each.name for each in path.iterdir()}
        own = {_INCOMPLETE, INDEX, OBJECTS, README, CHECKSUMS, *_SUBDIRECTORIES}
        own |= {f".{each}.new" for each in own}
        if names and not (_INCOMPLETE in names and names <= own):
            raise Failure(f"{path} is not empty, and an export overwrites nothing", "specify a new directory", CONFLICT)

    def begin(self) -> None:
        """Create the private directory, or empty that of an interrupted export."""
        self._path.mkdir(0o700, exist_ok=True)
        self._path.chmod(0o700)
        replace_file(self._path / _INCOMPLETE, _INCOMPLETE_TEXT, 0o600)
        for each in (each for each in self._path.iterdir() if each.name != _INCOMPLETE):
            if each.is_dir() and not each.is_symlink():
                remove_tree(each)
            else:
                each.unlink()

    def add(self, name: str) -> Path:
        """Return the path at which the caller must write the file."""
        (path := self._path / name).parent.mkdir(0o700, exist_ok=True)
        self._files.append(name)
        return path

    def size_of(self, name: str) -> int:
        return (self._path / name).stat().st_size

    def finish(self, index: ExportIndex, texts: Mapping[str, str]) -> None:
        texts = {INDEX: msgspec.json.format(msgspec.json.encode(index)).decode() + "\n", **texts}
        sums = {name: self.known_checksums.get(name) or _checksum(self._path, name) for name in self._files}
        for name, text in texts.items():
            replace_file(self.add(name), text.encode(), 0o600)
            sums[name] = hashlib.sha256(text.encode()).hexdigest()
        lines = (f"{digest}  {name}\n" for name, digest in sorted(sums.items()))
        replace_file(self._path / CHECKSUMS, "".join(lines).encode(), 0o600)
        (self._path / _INCOMPLETE).unlink()
        sync_directory(self._path)


class StoredExport:
    """A finished export with an intact index. Raises Failure."""

    def __init__(self, path: Path) -> None:
        self.path = path
        if os.path.lexists(path / _INCOMPLETE):
            raise self._damaged("it was interrupted")
        if not (path / INDEX).exists() and not (path / CHECKSUMS).exists():
            raise Failure(
                f"{path} is not an exported application, because it has no {INDEX}",
                f"to apply the manifests in a directory: orchestr8 apply -f {shlex.quote(str(path))}",
                INVALID_MANIFEST,
            )
        lines = self._read_small(CHECKSUMS).decode(errors="replace").splitlines()
        self._sums = {line[66:]: line[:64] for line in lines}
        self.verify([INDEX, OBJECTS])
        try:
            if msgspec.json.decode(text := self._read_small(INDEX), type=_Format).format != FORMAT:
                raise Failure(f"a newer orchestr8 has written {path}", "import it with that version", INVALID_MANIFEST)
            self.index = msgspec.json.decode(text, type=ExportIndex)
        except (msgspec.MsgspecError, ValueError) as error:
            raise self._damaged(f"{INDEX} is invalid: {error}") from error

    def read_objects(self) -> bytes:
        return self._read_small(OBJECTS)

    def verify(self, names: Iterable[str]) -> None:
        for name in names:
            self._check_regular(name)
            if name not in self._sums:
                raise self._damaged(f"{CHECKSUMS} does not list {name}")
            if _checksum(self.path, name) != self._sums[name]:
                raise self._damaged(f"{name} does not match its checksum in {CHECKSUMS}")

    def open_archive(self, name: str) -> LocalArchive:
        """Verify a tar file. The check of an uncompressed one has the checksum too, which saves reading it twice."""
        self._check_regular(name)
        with suppress(Failure):
            if (archive := LocalArchive(self.path / name)).sha256 == self._sums.get(name):
                return archive
        self.verify([name])
        return LocalArchive(self.path / name)

    def _read_small(self, name: str) -> bytes:
        self._check_regular(name)
        if (self.path / name).stat().st_size > _SMALL_FILE_BYTES:
            raise self._damaged(f"{name} is too large")
        return (self.path / name).read_bytes()

    def _check_regular(self, name: str) -> None:
        """A link could have the importing user send a file of their own to the application."""
        path = self.path / name
        if not os.path.lexists(path):
            raise self._damaged(f"{name} is missing")
        if not stat.S_ISREG(path.lstat().st_mode) or (path.parent != self.path and path.parent.is_symlink()):
            raise self._damaged(f"{name} is not a regular file")

    def _damaged(self, reason: str) -> Failure:
        message = f"the export in {self.path} is incomplete or damaged, so nothing was changed: {reason}"
        return Failure(message, "copy it again, or repeat the export", INVALID_MANIFEST)


def _checksum(directory: Path, name: str) -> str:
    with (directory / name).open("rb") as file, printing.ProgressLine() as progress:
        if os.fstat(file.fileno()).st_size > _SMALL_FILE_BYTES:
            progress.update(f"computing the checksum of {name}")
        return hashlib.file_digest(file, "sha256").hexdigest()
