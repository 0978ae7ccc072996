"""Tests of parsing Podman's pull progress, and of the files that configure registry trust."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestr8.worker.runtime.image_store import DiskUse, PullProgress, RegistryTrust
from orchestr8.worker.runtime.podman_images import PullReport, disk_use
from orchestr8.worker.runtime.registry_files import RegistryFiles

LINES = (
    b'{"status":"Pulling fs layer","progressDetail":{},"id":"aa"}\n'
    b'{"status":"Pulling fs layer","progressDetail":{},"id":"bb"}\n'
    b'{"status":"Already exists","progressDetail":{},"id":"cc"}\n'
    b'{"status":"Downloading","progressDetail":{"current":30,"total":100},"id":"aa"}\n'
)


@pytest.mark.parametrize("piece_bytes", [1, 7, 10_000])
def test_progress_is_parsed_with_any_chunk_size(piece_bytes: int) -> None:
    report = PullReport()
    for start in range(0, len(LINES), piece_bytes):
        report.feed(LINES[start : start + piece_bytes])
    assert report.progress() == PullProgress(layers_done=1, layers=3, bytes_done=30, bytes_total=100)
    assert report.progress().text() == "1/3 layers, 0.0/0.0 MB"


def test_a_layer_that_is_complete_counts_with_all_its_bytes() -> None:
    report = PullReport()
    report.feed(LINES + b'{"status":"Download complete","id":"aa"}\n{"status":"Download complete","id":"bb"}\n')
    assert report.progress() == PullProgress(
        layers_done=3, layers=3, bytes_done=100, bytes_total=100, downloading=False
    )


def test_repeated_line_is_not_progress() -> None:
    report = PullReport()
    assert report.feed(LINES)
    assert not report.feed(LINES[-79:])


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (b'{"errorDetail":{"message":"manifest unknown"},"error":"manifest unknown"}', "manifest unknown"),
        (b'{"cause":"x","message":"normalizing image","response":500}\n', "normalizing image"),
        (b"<html>", "unexpected response from podman: b'<html>'"),
    ],
)
def test_error_uses_podmans_message(answer: bytes, error: str) -> None:
    report = PullReport()
    report.feed(answer)
    report.finish()
    assert report.error == error


def test_trust_files_are_written_rediscovered_and_removed(tmp_path: Path) -> None:
    trust = RegistryTrust(authorities={"r.lab:5000": "PEM\n"}, insecure=("plain.lab:5000",))
    assert RegistryFiles(tmp_path).set(trust)
    assert (tmp_path / "certs.d/r.lab:5000/orchestr8.crt").read_text() == "PEM\n"
    assert 'location = "plain.lab:5000"' in (tmp_path / "registries.conf.d/90-orchestr8.conf").read_text()
    again = RegistryFiles(tmp_path)  # a restarted worker has a new object
    assert not again.set(trust)
    assert again.set(RegistryTrust())
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []


def test_operators_own_certificate_is_kept(tmp_path: Path) -> None:
    certificate = tmp_path / "certs.d/r.lab/own.crt"
    certificate.parent.mkdir(parents=True)
    certificate.write_text("theirs")
    RegistryFiles(tmp_path).set(RegistryTrust(authorities={"r.lab": "PEM"}))
    RegistryFiles(tmp_path).set(RegistryTrust())
    assert certificate.read_text() == "theirs" and len(list(certificate.parent.iterdir())) == 1


def test_reserved_blocks_count_as_neither_used_nor_available(monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = SimpleNamespace(f_frsize=4096, f_blocks=1000, f_bfree=700, f_bavail=100)
    monkeypatch.setattr("os.statvfs", lambda _: blocks)
    assert disk_use("/images") == DiskUse(used_bytes=300 * 4096, capacity_bytes=400 * 4096)
