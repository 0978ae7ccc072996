"""Random directory trees with every kind of file that a pod can create, and a description to compare them by."""

from __future__ import annotations

import hashlib
import os
import random
import stat
import struct
from pathlib import Path
from typing import NamedTuple

_NAMES = (
    *("plain", "with space ", "-dash", "new\nline", "tab\t", "back\\slash\\n", "glob[*?]", "it's", '"quoted"', "ü€😀"),
    *(os.fsdecode(b"latin\xe9"), "a: socket ignored", "=equals%41", ".hidden", "n" * 250),
)
_OWNERS = (0, 70, 65_534, 3_000_000, 4_000_000_000)
_TIMES_NS = (0, -(10**17) - 1, 1_700_000_000_123_456_789, 5 * 10**18)
_NET_BIND_SERVICE = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)  # capabilities(7), revision 2
_NO_ID = 0xFFFFFFFF
_ACL_ENTRIES = ((1, 7, _NO_ID), (2, 5, 4321), (4, 4, _NO_ID), (8, 6, 8765), (16, 7, _NO_ID), (32, 0, _NO_ID))
_ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *each) for each in _ACL_ENTRIES)
_SPARSE_BYTES = 8 << 20


class FileFacts(NamedTuple):
    """``content`` is a hash, a link's target or a device's number. ``links`` are all paths of the inode."""

    mode: int
    owner: tuple[int, int]
    mtime_ns: int
    content: object
    is_sparse: bool
    attributes: dict[str, bytes]
    links: frozenset[str]


def generate_tree(root: Path, seed: int) -> None:
    """Fill an empty directory. Each kind of file appears twice, with a random name, place and metadata."""
    rng, directories, made = random.Random(seed), [root], []
    kinds = [*_KINDS, *_KINDS]
    rng.shuffle(kinds)
    for number, create in enumerate(kinds):
        path = rng.choice(directories) / f"{rng.choice(_NAMES)}{number}"
        create(path, rng)
        made.append(path)
        if stat.S_ISDIR(path.lstat().st_mode):
            directories.append(path)
        elif rng.random() < 0.3:
            os.link(path, rng.choice(directories) / f"link{number}", follow_symlinks=False)
    for path in (*made, root):
        _set_metadata(path, rng)


def describe_tree(root: Path) -> dict[str, FileFacts]:
    """Return the facts about each file by its relative path, and about the top directory as "."."""
    found = {str(path.relative_to(root)): path.lstat() for path in (root, *root.rglob("*"))}
    return {
        name: FileFacts(
            mode=status.st_mode,
            owner=(status.st_uid, status.st_gid),
            mtime_ns=status.st_mtime_ns if name != "." else 0,
            content=_content(root / name, status),
            is_sparse=status.st_size >= _SPARSE_BYTES and status.st_blocks * 512 < status.st_size // 4,
            attributes={
                key: os.getxattr(root / name, key, follow_symlinks=False)
                for key in os.listxattr(root / name, follow_symlinks=False)
            },
            links=frozenset(other for other, each in found.items() if os.path.samestat(each, status)),
        )
        for name, status in found.items()
    }


def _content(path: Path, status: os.stat_result) -> object:
    if stat.S_ISREG(status.st_mode):
        with path.open("rb") as file:
            return hashlib.file_digest(file, "sha1").hexdigest()
    return os.readlink(os.fsencode(path)) if stat.S_ISLNK(status.st_mode) else status.st_rdev


def _set_metadata(path: Path, rng: random.Random) -> None:
    mode = path.lstat().st_mode
    os.chown(path, rng.choice(_OWNERS), rng.choice(_OWNERS), follow_symlinks=False)
    if not stat.S_ISLNK(mode):
        path.chmod(rng.choice((0, 0o644, 0o1777, 0o2750, 0o4755, rng.randrange(0o10000))))
    attributes = {"trusted.overlay.opaque": b"y"}
    if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
        attributes |= {"user.empty": b"", "user.a=b %c": rng.randbytes(200), "system.posix_acl_access": _ACL}
        attributes |= (
            {"system.posix_acl_default": _ACL} if path.is_dir() else {"security.capability": _NET_BIND_SERVICE}
        )
    for name, value in attributes.items():
        if rng.random() < 0.3:
            os.setxattr(path, name, value, follow_symlinks=False)
    os.utime(path, ns=(0, rng.choice(_TIMES_NS)), follow_symlinks=False)


def _sparse(path: Path, rng: random.Random) -> None:
    with path.open("wb") as file:
        file.truncate(_SPARSE_BYTES)
        file.seek(rng.randrange(_SPARSE_BYTES))
        file.write(rng.randbytes(5_000))


def _preallocated(path: Path, rng: random.Random) -> None:
    with path.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, rng.randrange(1, 1 << 20))


def _deep_directory(path: Path, rng: random.Random) -> None:
    path.joinpath(*["deep"] * rng.randrange(30, 60)).mkdir(parents=True)


_KINDS = (
    lambda path, rng: path.touch(),
    lambda path, rng: path.write_bytes(rng.randbytes(rng.randrange(100))),
    lambda path, rng: path.write_bytes(rng.randbytes(rng.randrange(2 << 20))),
    _sparse,
    _preallocated,
    lambda path, rng: path.mkdir(),
    lambda path, rng: path.mkdir(),
    _deep_directory,
    lambda path, rng: path.symlink_to(rng.choice(("/etc/passwd", "../" * 40, ".", path.name))),
    lambda path, rng: path.symlink_to("/".join(rng.choices(_NAMES, k=8))),
    lambda path, rng: os.mkfifo(path),
    lambda path, rng: os.mknod(path, stat.S_IFSOCK),
    lambda path, rng: os.mknod(path, stat.S_IFCHR, 0),  # an overlay file system's whiteout
    lambda path, rng: os.mknod(path, stat.S_IFCHR, os.makedev(1, 3)),
    lambda path, rng: os.mknod(path, stat.S_IFBLK, os.makedev(60, 70_000)),
)
