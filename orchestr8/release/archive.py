"""Packs the files of a tree into a tar.gz, and unpacks it. Blocking.

An archive contains only regular files, so no path can escape the target directory through a link. An archive may be
concatenated from parts that were packed at different times, because gzip reads consecutive members as one stream (RFC
1952, 2.2).
"""

from __future__ import annotations

import gzip
import io
import os
import shutil
import tarfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from stat import S_IFREG
from typing import NamedTuple

from orchestr8.release.manifest import BadRelease

MAX_FILES = 20_000  # about five times the current number

_END = bytes(2 * 512)  # two empty blocks end a tar archive
_LEVEL = 6  # level 9 takes three times as long and saves 1%


class Entry(NamedTuple):
    """One file of a tree."""

    content: bytes
    executable: bool = False


class Tarball(NamedTuple):
    """A tar.gz or a part of one, and the total size of its files."""

    content: bytes
    tree_bytes: int


def pack_part(files: Mapping[str, Entry]) -> Tarball:
    """Return a part of an archive. The output is reproducible."""
    blocks: list[bytes] = []
    for name, entry in sorted(files.items()):
        member = tarfile.TarInfo(name)
        member.size, member.mode = len(entry.content), _mode(entry.executable)
        blocks += (member.tobuf(tarfile.GNU_FORMAT), entry.content, bytes(-member.size % tarfile.BLOCKSIZE))
    return Tarball(compressed(b"".join(blocks)), sum(len(entry.content) for entry in files.values()))


def compressed(content: bytes) -> bytes:
    """Return one gzip member. The header that ``gzip.compress`` writes differs between versions of Python."""
    out = io.BytesIO()
    with gzip.GzipFile(fileobj=out, mode="wb", compresslevel=_LEVEL, mtime=0) as packed:
        packed.write(content)
    return out.getvalue()


def join_parts(parts: Iterable[Tarball]) -> Tarball:
    """Return the complete archive of these parts, which must not share any file name."""
    whole = [*parts, Tarball(compressed(_END), 0)]
    return Tarball(b"".join(part.content for part in whole), sum(part.tree_bytes for part in whole))


def unpack(archive: Tarball, directory: Path) -> None:
    """Unpack into an empty directory, world-readable regardless of the umask. Raises BadRelease or OSError."""
    remaining_bytes = archive.tree_bytes
    directories = {directory}
    try:
        with gzip.open(io.BytesIO(archive.content)) as stream, tarfile.open(fileobj=stream, mode="r:") as tar:
            for count, member in enumerate(tar, 1):
                remaining_bytes -= member.size
                if remaining_bytes < 0 or count > MAX_FILES:
                    raise BadRelease(
                        "the binary's content is larger than its manifest says, or has too many files: rebuild it"
                    )
                target = directory.joinpath(*_checked_name(member))
                _create_directories(target.parent, directories)
                content = tar.extractfile(member)
                assert content is not None
                with target.open("xb") as file:
                    shutil.copyfileobj(content, file)
                target.chmod(_mode(bool(member.mode & 0o100)))
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError, FileExistsError) as error:
        raise BadRelease(f"the binary's archive cannot be unpacked ({error}): rebuild it") from error


def reuse_tree(source: Path, target: Path, tree_bytes: int, *, without: str) -> bool:
    """Fill an empty directory from an unpacked tree, except for the top-level file ``without``. Raises OSError.

    Return False and do nothing if another user could modify the files, or if their sizes do not add up to
    ``tree_bytes``, for example because a cache cleaner has deleted some.
    """
    files = {name: status for name, status in _files_below(source, "") if name != without}
    modes = {S_IFREG | _mode(executable) for executable in (True, False)}
    if sum(status.st_size for status in files.values()) != tree_bytes or any(
        status.st_mode not in modes or status.st_uid != os.geteuid() for status in files.values()
    ):
        return False
    # Under SELinux, a hard link would keep the cache's label, and systemd cannot execute files with that label.
    can_link = not Path("/sys/fs/selinux/enforce").exists()
    created = {target}
    for name in files:
        _create_directories((target / name).parent, created)
        if not (can_link and _link(source / name, target / name)):
            shutil.copy(source / name, target / name)
    return True


def _link(source: Path, target: Path) -> bool:
    try:
        target.hardlink_to(source)
    except OSError:  # the directories are on different mounts
        return False
    return True


def _files_below(root: Path, prefix: str) -> Iterator[tuple[str, os.stat_result]]:
    with os.scandir(root / prefix) as entries:
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                yield from _files_below(root, f"{prefix}{entry.name}/")
            else:
                yield prefix + entry.name, entry.stat(follow_symlinks=False)


def _checked_name(member: tarfile.TarInfo) -> list[str]:
    components = member.name.split("/")
    if member.type != tarfile.REGTYPE or {"", ".", ".."} & set(components):
        raise BadRelease(
            f"the binary contains {member.name!r}, which is not a regular file inside its tree: rebuild it"
        )
    return components


def _create_directories(directory: Path, created: set[Path]) -> None:
    if directory not in created:
        _create_directories(directory.parent, created)
        directory.mkdir()
        directory.chmod(0o755)
        created.add(directory)


def _mode(executable: bool) -> int:
    return 0o755 if executable else 0o644
