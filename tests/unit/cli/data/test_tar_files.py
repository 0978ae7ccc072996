"""Tests of the files that `volume restore` accepts."""

from __future__ import annotations

import bz2
import gzip
import hashlib
import io
import lzma
import tarfile

import pytest

from orchestr8.cli.data.volumes.tar_files import LocalArchive
from orchestr8.cli.output.failures import Failure
from orchestr8.worker.agent.host.volumes.archive import ArchiveCheck, archive_end


def _tar():
    with tarfile.open(fileobj=(written := io.BytesIO()), mode="w") as tar:
        for name in ("a", "b"):
            member = tarfile.TarInfo(name)
            member.size = 512
            tar.addfile(member, io.BytesIO(b"x" * 512))
    return written.getvalue()


TAR = _tar()
OURS = TAR + archive_end(hashlib.sha256(TAR).hexdigest(), len(TAR))


@pytest.mark.parametrize("compress", [bytes, gzip.compress, bz2.compress, lzma.compress])
@pytest.mark.parametrize("content", [TAR, OURS], ids=["tar", "ours"])
def test_file_is_sent_as_a_complete_archive(tmp_path, content, compress):
    (tmp_path / "file").write_bytes(compress(content))
    archive, check = LocalArchive(tmp_path / "file"), ArchiveCheck()
    sent = b"".join(archive.chunks())
    with tarfile.open(fileobj=io.BytesIO(check.feed(sent))) as tar:
        assert (tar.getnames(), check.problem(), len(sent)) == (["a", "b"], "", archive.size_bytes)


DAMAGED = {
    "empty": b"",
    "zeros": bytes(10_240),
    "text": b"no tar" * 500,
    "cut in a file": TAR[:700],
    "cut between files": TAR[:1_024],
    "damaged header": TAR[:1_024] + b"?" + TAR[1_025:],
    "cut trailer": OURS[:-700],
    "wrong checksum": OURS.replace(b"xx", b"xy", 1),
    "cut compression": gzip.compress(TAR)[:-20],
}


@pytest.mark.parametrize("name", DAMAGED)
def test_incomplete_or_damaged_file_is_rejected(tmp_path, name):
    (tmp_path / "file").write_bytes(DAMAGED[name])
    with pytest.raises(Failure, match=r"not a complete|corrupt"):
        LocalArchive(tmp_path / "file")
