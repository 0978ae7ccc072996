"""Pack the files of a tree into a tar.gz, and unpack one. Blocking.

An archive holds regular files only: without links, no name can lead out of the folder. It may be joined from parts
that were packed at different times, since gzip reads one member after the other (RFC 1952, 2.2).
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

MAX_FILES = 20_000  # some five times today's

_END = bytes(2 * tarfile.BLOCKSIZE)
_LEVEL = 6  # 9 takes three times as long for a hundredth of the size


class Entry(NamedTuple):
    """Hold one file of a tree."""

    content: bytes
    executable: bool = False


class Tarball(NamedTuple):
    """Hold a tar.gz, or a part of one, and the size of the files in it."""

    content: bytes
    tree_bytes: int


def pack_part(files: Mapping[str, Entry]) -> Tarball:
    """Return a part of an archive. The same files give the same bytes."""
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
    """Return the whole archive of these parts, of which no two may hold the same name."""
    whole = [*parts, Tarball(compressed(_END), 0)]
    return Tarball(b"".join(part.content for part in whole), sum(part.tree_bytes for part in whole))


def unpack(archive: Tarball, folder: Path) -> None:
    """Unpack into an empty folder, readable by everybody whatever the umask. Raises BadRelease and OSError."""
    room_bytes = archive.tree_bytes
    folders = {folder}
    try:
        with gzip.open(io.BytesIO(archive.content)) as stream, tarfile.open(fileobj=stream, mode="r:") as tar:
            for count, member in enumerate(tar, 1):
                room_bytes -= member.size
                if room_bytes < 0 or count > MAX_FILES:
                    raise BadRelease("the release holds more than its manifest says or a release may: build it anew")
                target = folder.joinpath(*_checked_name(member))
                _make_folders(target.parent, folders)
                content = tar.extractfile(member)
                assert content is not None
                with target.open("xb") as file:
                    shutil.copyfileobj(content, file)
                target.chmod(_mode(bool(member.mode & 0o100)))
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError, FileExistsError) as error:
        raise BadRelease(f"the release's archive cannot be unpacked ({error}): build it anew") from error


def reuse_tree(source: Path, target: Path, tree_bytes: int, *, without: str) -> bool:
    """Fill an empty directory from an unpacked tree, except for one file at its top. Raises OSError.

    Return False and do nothing if another user could change the files, or if they do not add up to ``tree_bytes``, as
    after a cache cleaner has removed some.
    """
    files = {name: status for name, status in _files_below(source, "") if name != without}
    modes = {S_IFREG | _mode(executable) for executable in (True, False)}
    if sum(status.st_size for status in files.values()) != tree_bytes or any(
        status.st_mode not in modes or status.st_uid != os.geteuid() for status in files.values()
    ):
        return False
    # Under SELinux a link would keep the label of the cache, from which systemd runs nothing.
    can_link = not Path("/sys/fs/selinux/enforce").exists()
    created = {target}
    for name in files:
        _make_folders((target / name).parent, created)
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
    steps = member.name.split("/")
    if member.type != tarfile.REGTYPE or {"", ".", ".."} & set(steps):
        raise BadRelease(f"the release holds {member.name!r}, which is no plain file inside its tree: build it anew")
    return steps


def _make_folders(folder: Path, made: set[Path]) -> None:
    if folder not in made:
        _make_folders(folder.parent, made)
        folder.mkdir()
        folder.chmod(0o755)
        made.add(folder)


def _mode(executable: bool) -> int:
    return 0o755 if executable else 0o644
