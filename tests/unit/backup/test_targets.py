"""Tests of the directory and S3 targets that backups are copied to."""

from __future__ import annotations

import datetime as dt
import hashlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.backup import s3
from orchestr8.backup.copies import open_target
from orchestr8.backup.protocols import CopyTarget, TargetFailed
from orchestr8.config import BackupSection, S3Credentials, s3_credentials
from orchestr8.errors import ConfigError
from tests.support.backup import s3_stub
from tests.support.backup.s3_stub import BUCKET, REGION, Store

# -- signatures, checked against the examples in AWS's "Authenticating Requests: Using the Authorization Header" -----

EXAMPLE = S3Credentials(
    access_key_id="AKIAIOSFODNN7EXAMPLE", secret_access_key="wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
)
EMPTY = hashlib.sha256(b"").hexdigest()


@pytest.mark.parametrize(
    "query, expected",
    [
        ({"lifecycle": ""}, "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
        ({"max-keys": "2", "prefix": "J"}, "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
    ],
)
def test_signatures_match_the_aws_examples(query: dict[str, str], expected: str) -> None:
    headers = s3.signed(
        "GET",
        "examplebucket.s3.amazonaws.com",
        "/",
        query,
        EMPTY,
        credentials=EXAMPLE,
        region="us-east-1",
        now=dt.datetime(2013, 5, 24, tzinfo=dt.UTC),
    )
    assert headers["authorization"].endswith(f"Signature={expected}")


# -- both target types -----------------------------------------------------------------------------------------------


@pytest.fixture
def store() -> Iterator[Store]:
    with s3_stub.serving() as server:
        yield server


@pytest.fixture
def settings(tmp_path: Path) -> BackupSection:
    credentials = tmp_path / "credentials.toml"
    credentials.write_text(f'access_key_id = "{s3_stub.ACCESS}"\nsecret_access_key = "{s3_stub.SECRET}"\n')
    credentials.chmod(0o600)
    return BackupSection(credentials=str(credentials))


def bucket(store: Store, settings: BackupSection, directory: str = "abc/m1") -> CopyTarget:
    return open_target(f"s3://{BUCKET}/some/prefix?endpoint={store.endpoint}&region={REGION}", directory, settings)


@pytest.fixture(params=["directory", "s3"])
def target(request: pytest.FixtureRequest, tmp_path: Path, settings: BackupSection, store: Store) -> CopyTarget:
    if request.param == "s3":
        return bucket(store, settings)
    (tmp_path / "nas").mkdir()
    return open_target(f"file://{tmp_path}/nas", "abc/m1", settings)


def test_uploaded_files_are_listed_until_deleted(target: CopyTarget, tmp_path: Path) -> None:
    assert target.names() == []
    for number in range(5):
        file = tmp_path / f"copy-{number}.o8b"
        file.write_bytes(b"x" * 3_000_000 if number == 0 else b"")
        target.put(file)
        target.put(file)
    assert target.names() == [f"copy-{number}.o8b" for number in range(5)]
    target.delete("copy-3.o8b")
    target.delete("copy-3.o8b")
    assert target.names() == ["copy-0.o8b", "copy-1.o8b", "copy-2.o8b", "copy-4.o8b"]


def test_masters_do_not_see_each_others_copies(store: Store, settings: BackupSection, tmp_path: Path) -> None:
    file = tmp_path / "a.o8b"
    file.write_bytes(b"body")
    bucket(store, settings, "abc/m1").put(file)
    assert bucket(store, settings, "abc/m2").names() == []
    assert store.objects == {"some/prefix/abc/m1/a.o8b": b"body"}


def test_wrong_secret_reports_the_s3_error(
    store: Store, settings: BackupSection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3_stub, "SECRET", "another")
    with pytest.raises(TargetFailed, match="403 SignatureDoesNotMatch: the signature is another"):
        bucket(store, settings).names()


def test_failing_or_unreachable_store_reports_the_cause(store: Store, settings: BackupSection, tmp_path: Path) -> None:
    file = tmp_path / "a.o8b"
    file.write_bytes(b"body")
    target = bucket(store, settings)
    store.answer_with = (503, "SlowDown")
    with pytest.raises(TargetFailed, match="PUT failed with status 503 SlowDown"):
        target.put(file)
    store.server_close()
    store.shutdown()
    with pytest.raises(TargetFailed, match="refused"):
        target.names()


def test_unmounted_directory_is_not_created(tmp_path: Path, settings: BackupSection) -> None:
    target = open_target(f"file://{tmp_path}/nas", "abc/m1", settings)
    file = tmp_path / "a.o8b"
    file.write_bytes(b"body")
    for use in (target.names, lambda: target.put(file)):
        with pytest.raises(TargetFailed, match="mount it"):
            use()
    assert not (tmp_path / "nas").exists()


@pytest.mark.parametrize(
    "address",
    [
        "ftp://x",
        "/mnt",
        "file://host/mnt",
        "s3://bucket",
        "s3://?endpoint=https://x",
        "s3://b?endpoint=x",
        "s3://b?a=b",
    ],
)
def test_invalid_target_url_error_shows_the_expected_format(address: str, settings: BackupSection) -> None:
    with pytest.raises(ConfigError, match=r"write (file|s3)://"):
        open_target(address, "abc/m1", settings)


# -- credentials -----------------------------------------------------------------------------------------------------


def test_the_secret_comes_from_the_environment_or_a_private_file(tmp_path: Path, settings: BackupSection) -> None:
    assert s3_credentials(settings, {}).access_key_id == s3_stub.ACCESS
    given = {"ORCHESTR8_S3_ACCESS_KEY_ID": "me", "ORCHESTR8_S3_SECRET_ACCESS_KEY": "mine"}
    assert s3_credentials(settings, given).secret_access_key == "mine"
    assert "mine" not in repr(s3_credentials(settings, given))
    with pytest.raises(ConfigError, match="secret_access_key"):
        s3_credentials(settings, {"ORCHESTR8_S3_ACCESS_KEY_ID": "me"})


def test_missing_or_world_readable_credentials_file_is_rejected(tmp_path: Path, settings: BackupSection) -> None:
    Path(settings.credentials).chmod(0o644)
    with pytest.raises(ConfigError, match="chmod 600"):
        s3_credentials(settings, {})
    Path(settings.credentials).unlink()
    with pytest.raises(ConfigError, match="write access_key_id"):
        s3_credentials(settings, {})
