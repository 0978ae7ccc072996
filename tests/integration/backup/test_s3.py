"""Tests of an S3 target of `backup.targets` against Garage, a real S3 server."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from minio import Minio

from orchestr8.backup.copies import open_target
from orchestr8.backup.protocols import TargetFailed
from orchestr8.config import BackupSection
from tests.support.backup.servers import Garage, TlsProxy


@pytest.fixture(scope="module")
def garage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Garage]:
    with Garage(tmp_path_factory.mktemp("garage")) as server:
        yield server


@pytest.fixture
def tls(garage: Garage, tmp_path: Path) -> Iterator[TlsProxy]:
    with TlsProxy(tmp_path / "tls", garage) as server:
        yield server


@pytest.fixture(autouse=True)
def credentials(garage: Garage, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in garage.credentials.items():
        monkeypatch.setenv(name.replace("AWS_", "ORCHESTR8_S3_"), value)


def download(garage: Garage, key: str, path: Path) -> bytes:
    keys = garage.credentials["AWS_ACCESS_KEY_ID"], garage.credentials["AWS_SECRET_ACCESS_KEY"]
    client = Minio(f"{garage.ip}:{garage.port}", *keys, secure=False, region="garage")
    client.fget_object("backups", key, str(path))
    return path.read_bytes()


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("size_bytes", [0, 1_000, 11 << 20])
def test_copy_is_stored_whole_and_listed_until_deleted(
    garage: Garage, tls: TlsProxy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, scheme: str, size_bytes: int
) -> None:
    (tmp_path / "ca.crt").write_text(tls.credentials["ca.crt"])
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
    (file := tmp_path / "a.o8b").write_bytes(os.urandom(size_bytes))
    address, directory = {"http": garage, "https": tls}[scheme].address, f"{scheme} ü+{size_bytes}"
    target = open_target(address, directory, BackupSection())
    open_target(address, f"{directory}/below", BackupSection()).put(file)
    assert target.names() == []
    target.put(file)
    assert target.names() == ["a.o8b"]
    assert download(garage, f"home/{directory}/a.o8b", tmp_path / "copy") == file.read_bytes()
    target.delete("a.o8b")
    assert target.names() == []


def test_server_with_an_unknown_ca_is_refused(tls: TlsProxy) -> None:
    with pytest.raises(TargetFailed, match="CERTIFICATE_VERIFY_FAILED"):
        open_target(tls.address, "m1", BackupSection()).names()


def test_errors_of_the_server_are_reported(garage: Garage, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(TargetFailed, match="404 NoSuchBucket"):
        open_target(garage.address.replace("//backups", "//missing"), "m1", BackupSection()).names()
    monkeypatch.setenv("ORCHESTR8_S3_SECRET_ACCESS_KEY", "wrong")
    with pytest.raises(TargetFailed, match="403 AccessDenied"):
        open_target(garage.address, "m1", BackupSection()).names()
