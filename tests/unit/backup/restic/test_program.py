from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.backup.restic import program
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.output import ResticFailed

ADDRESS = "s3://bucket?endpoint=http://127.0.0.1:1"


def test_s3_without_keys_is_refused(tmp_path: Path) -> None:
    credentials = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "\n"}
    repository = Repository(address=ADDRESS, path="cluster", password="p4", credentials=credentials)
    refused = pytest.raises(ResticFailed, match="has no AWS_SECRET_ACCESS_KEY")
    with refused, program.prepare_invocation("restic", repository, tmp_path):
        pass


def test_environment_has_the_proxy_and_only_known_keys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:2")
    credentials = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key\n", "OTHER": "x", "ca.crt": "PEM"}
    repository = Repository(address=ADDRESS, path="cluster", password="p4", credentials=credentials)
    with program.prepare_invocation("restic", repository, tmp_path) as invocation:
        authority = Path(invocation.argv[invocation.argv.index("--cacert") + 1])
        assert (authority.read_text(), authority.stat().st_mode & 0o777) == ("PEM\n", 0o600)
    assert not authority.exists()
    assert invocation.environment["HTTPS_PROXY"] == "http://127.0.0.1:2"
    assert invocation.environment["AWS_SECRET_ACCESS_KEY"] == "key"
    assert "OTHER" not in invocation.environment


async def test_missing_restic_says_how_to_get_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ResticFailed, match=r"not installed.*install restic 0\.18"):
        await program.find_restic()


async def test_version_is_checked_again_only_if_the_program_has_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    (restic := tmp_path / "restic").touch(0o755)
    restic.write_text(f"#!/bin/sh\necho run >>{tmp_path}/runs\necho restic 0.18.1\n")
    assert [await program.find_restic() for _ in range(3)] == [str(restic)] * 3
    assert (tmp_path / "runs").read_text() == "run\n"
    restic.write_text("#!/bin/sh\necho restic 0.14.0\n")
    for _ in range(2):
        with pytest.raises(ResticFailed, match="too old"):
            await program.find_restic()


def test_least_recently_used_cache_goes_first(tmp_path: Path) -> None:
    for age, name in enumerate(("new", "old")):
        (tmp_path / "cache" / name).mkdir(parents=True)
        with (tmp_path / "cache" / name / "pack").open("wb") as pack:
            pack.truncate(600 << 20)
        os.utime(tmp_path / "cache" / name, (0, 100 - age))
    program.trim_cache(tmp_path)
    assert [each.name for each in (tmp_path / "cache").iterdir()] == ["new"]
