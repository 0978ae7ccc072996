"""Tests of the directory and S3 targets that backups are copied to."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.backup import s3
from orchestr8.backup.copies import open_target
from orchestr8.backup.protocols import CopyTarget, TargetFailed
from orchestr8.config import BackupSection, s3_credentials
from orchestr8.errors import ConfigError
from tests.support.backup import s3_stub
from tests.support.backup.s3_stub import BUCKET, REGION, Store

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
    with pytest.raises(TargetFailed, match="failed with status 503 SlowDown"):
        target.put(file)
    store.server_close()
    store.shutdown()
    with pytest.raises(TargetFailed, match="refused"):
        target.names()


@pytest.mark.parametrize("status", [200, 307])
def test_unexpected_listing_is_a_failure(store: Store, settings: BackupSection, status: int) -> None:
    store.answer_with = (status, "Odd")
    with pytest.raises(TargetFailed):
        bucket(store, settings).names()


def test_upload_whose_parts_were_not_joined_is_a_failure(store: Store, settings: BackupSection, tmp_path: Path) -> None:
    file = tmp_path / "a.o8b"
    file.write_bytes(bytes(6 << 20))
    with pytest.raises(TargetFailed, match=r"did not complete the upload of a\.o8b"):
        bucket(store, settings).put(file)


@pytest.mark.parametrize(
    "host", ["s3.amazonaws.com", "s3-eu-west-1.amazonaws.com", "a.elb.eu-west-1.amazonaws.com", "oss.aliyuncs.com:444"]
)
def test_requests_go_to_the_configured_host_with_the_configured_key(
    settings: BackupSection, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    requests = []

    def refuse(method: str, url: str, body: object, headers: dict[str, str], **_: object) -> None:
        requests.append((url, headers["host"], headers["authorization"].split()[1].partition("/")[0]))
        raise ConnectionRefusedError

    monkeypatch.setattr(s3, "send_request", refuse)
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"):
        monkeypatch.setenv(name, "of-another-program")
    with pytest.raises(TargetFailed):
        open_target(f"s3://kept?endpoint=https://{host}", "abc/m1", settings).delete("a")
    assert requests == [(f"https://{host}/kept/abc/m1/a", host, f"Credential={s3_stub.ACCESS}")]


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
