"""Tests of reading build secrets."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.cli.applications.builds.secrets import parse_build_secrets, read_build_secrets
from orchestr8.errors import BadRequest


@pytest.fixture(autouse=True)
def sources(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TOKEN", "variable")
    Path("key").write_bytes(b"file\0\n")
    Path("large").write_bytes(bytes(70_000))


def read_options(options: list[str]) -> dict[str, bytes]:
    return read_build_secrets(parse_build_secrets(options, os.environ))


def test_options_have_dockers_syntax() -> None:
    files = read_options(["id=a,src=key", "type=file,source=key,id=b", "id=key"])
    assert files == dict.fromkeys(("a", "b", "key"), b"file\0\n")
    variables = read_options(["id=a,env=TOKEN", "type=env,id=b,src=TOKEN", "id=TOKEN"])
    assert variables == dict.fromkeys(("a", "b", "TOKEN"), b"variable")


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("a=hunter2", "write id=NAME,src=FILE"),
        ("id=a,env=hunter2", "is not set"),
        ("id=a,src=missing", "a from missing: No such file"),
        ("id=../a,src=key", "not a valid ID"),
        ("id=large", "exceed 64 KiB"),
    ],
)
def test_mistakes_are_explained_without_the_value(option: str, message: str) -> None:
    with pytest.raises(BadRequest, match=message) as raised:
        read_options([option])
    assert "hunter2" not in raised.value.message
