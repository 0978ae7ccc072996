"""Tests that files copied from a container cannot escape the destination."""

from __future__ import annotations

import contextlib
import io
import tarfile
from pathlib import Path

import pytest

from orchestr8.cli.objects.containers.cp import unpack

Member = tuple[str, bytes, str]  # name, type, and content or link target
FILE, LINK, HARD, DIRECTORY = tarfile.REGTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.DIRTYPE


def fetched(home: Path, *members: Member) -> Path:
    """Unpack a container's ``logs`` archive to ``home``/logs, and return that path."""
    sent = io.BytesIO()
    with tarfile.open(fileobj=sent, mode="w") as archive:
        for name, kind, text in members:
            info = tarfile.TarInfo(name)
            info.type, info.mode = kind, 0o755
            if kind == FILE:
                info.size = len(text)
            else:
                info.linkname = text
            archive.addfile(info, io.BytesIO(text.encode()))
    sent.seek(0)
    unpack(sent, "logs", home / "logs")
    return home / "logs"


def test_directory_is_copied_with_its_links(tmp_path: Path) -> None:
    destination = fetched(
        tmp_path,
        ("logs", DIRECTORY, ""),
        ("logs/a/one", FILE, "1"),
        ("logs/soft", LINK, "a/one"),
        ("logs/hard", HARD, "logs/a/one"),
    )
    assert [(destination / name).read_text() for name in ("a/one", "soft", "hard")] == ["1", "1", "1"]


def test_file_is_copied_to_the_requested_name(tmp_path: Path) -> None:
    assert fetched(tmp_path, ("logs", FILE, "text")).read_text() == "text"


@pytest.mark.parametrize(
    "members",
    [
        [("logs", DIRECTORY, ""), ("logs/../.ssh/keys", FILE, "evil")],
        [("logs", DIRECTORY, ""), ("logs/l", LINK, "../.ssh"), ("logs/l/keys", FILE, "evil")],
        [("logs", LINK, ".ssh"), ("logs/keys", FILE, "evil")],
        [("logs", DIRECTORY, ""), ("logs/hard", HARD, "logs/../.ssh/keys"), ("logs/hard", FILE, "evil")],
    ],
    ids=["a name that climbs", "a link beside it", "a link in its place", "a hard link"],
)
def test_nothing_outside_the_destination_is_modified(tmp_path: Path, members: list[Member]) -> None:
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh" / "keys").write_text("mine")
    with contextlib.suppress(OSError, tarfile.TarError):  # a malformed archive may also abort the copy
        fetched(tmp_path, *members)
    assert (tmp_path / ".ssh" / "keys").read_text() == "mine"
