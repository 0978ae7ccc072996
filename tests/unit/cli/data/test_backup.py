"""Tests of `orchestr8 backup`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from orchestr8.backup import directory
from tests.support.backup import build
from tests.support.backup.build import KEY

PATH = "/orchestr8/v1/backups"
NAME = "orchestr8-20261124T123005Z-r4.o8b"
HEADER = {"master": "m1", "made_at": "2026-11-24T12:30:05Z", "revision": 4, "reason": "daily"}
DONE = {"backup": NAME, "madeAt": "2026-11-24T12:30:05+00:00", "objects": 4, "revision": 1000009, "before": "b.o8b"}


@pytest.fixture(autouse=True)
def one_master(api):
    api.canned[("GET", PATH)] = (200, {"masters": [{"master": "m1", "entries": []}]})
    api.canned[("POST", f"{PATH}/latest/volumes")] = (200, lines({"result": ["claim a/b is not in the backup"]}))


def asked(api: Any, method: str, path: str) -> list[Any]:
    """Return the bodies of the requests with this method and path."""
    return [body for how, target, body in api.requests if (how, target.partition("?")[0]) == (method, path)]


def lines(*values: Any) -> bytes:
    return b"".join(json.dumps(value).encode() + b"\n" for value in values)


def test_list_shows_backups_and_warns_about_unreachable_masters(cli, api):
    entry = {"name": NAME, "bytes": 5 << 20, "header": HEADER}
    masters = [{"master": "m1", "entries": [entry]}, {"master": "m2", "entries": [], "problem": "m2 does not answer"}]
    api.canned[("GET", PATH)] = (200, {"masters": masters})
    result = cli("backup list")
    assert result.exit_code == 0
    assert "5.0 MiB" in result.output and "daily" in result.output and "warning: m2 does not answer" in result.output


def test_create_prints_the_new_backup(cli, api):
    made = {"name": NAME, "bytes": 5000, "header": HEADER}
    api.canned[("POST", PATH)] = (200, lines({"step": {"doing": "x"}}, {}, {"result": made}))
    assert f"{NAME} created on m1 (5 KiB)" in cli.ok("backup create --reason upgrade")
    assert asked(api, "POST", PATH) == [{"reason": "upgrade"}]


def test_restore_asks_for_confirmation_and_names_the_safety_backup(cli, api):
    api.canned[("POST", f"{PATH}/latest/restore")] = (200, lines({"step": {"doing": "swapping"}}, {"result": DONE}))
    declined = cli("backup restore latest", stdin="n\n")
    assert declined.exit_code != 0 and "claim a/b is not in the backup" in declined.output
    assert not asked(api, "POST", f"{PATH}/latest/restore")
    result = cli("backup restore latest", stdin="y\n")
    assert result.exit_code == 0 and "4 objects" in result.output and "backup restore b.o8b" in result.output


def test_restore_warns_about_an_unreachable_newer_backup_before_asking(cli, api):
    def entry(day, reason="daily"):
        return {"name": NAME.replace("1124", f"11{day}"), "bytes": 1, "header": {**HEADER, "reason": reason}}

    masters = [
        {"master": "m1", "entries": [entry(27, directory.BEFORE_RESTORE), entry(24)]},
        {"master": "m2", "entries": [entry(25)]},
        {"master": "m3", "problem": "m3 does not answer"},
    ]
    api.canned[("GET", PATH)] = (200, {"masters": masters})
    api.canned[("GET", "/orchestr8/v1/masters")] = (200, {"masters": [{"name": "m2", "address": "127.0.0.2:7443"}]})
    warnings = cli("backup restore latest", stdin="n\n").output.partition("This replaces")[0]
    assert "m3 does not answer: it may have a newer backup" in warnings
    assert f"{entry(25)['name']} is on m2, which is unreachable from here: trying m1" in warnings


def test_rejected_restore_has_its_exit_code_and_reports_no_change(cli, api):
    status = {"kind": "Status", "code": 409, "reason": "Conflict", "message": "master m3 runs an older version"}
    api.canned[("POST", f"{PATH}/latest/restore")] = (200, lines({"step": {"doing": "reading"}}, {"error": status}))
    result = cli("backup restore latest --yes")
    assert (
        result.exit_code == 4 and "m3 runs an older version" in result.output and "nothing was changed" in result.output
    )


def test_lost_connection_is_an_unknown_outcome_only_during_the_swap(cli, api):
    path = ("POST", f"{PATH}/latest/restore")
    api.canned[path] = (200, lines({"step": {"doing": "staging", "done": 1, "of": 3}}))
    assert cli("backup restore latest --yes").exit_code == 6
    api.canned[path] = (200, lines({"step": {"doing": "swapping"}}))
    assert cli("backup restore latest --yes").exit_code == 8


def test_local_file_is_uploaded_in_chunks_and_restored(cli, api, tmp_path: Path, monkeypatch):
    file = build.backup(tmp_path)
    pieces: list[bytes] = []
    answer = api.answer

    def receive(method: str, target: str, body: Any, *rest: Any) -> tuple[int, Any]:
        if method == "PUT":
            assert target.endswith(f"?offset={sum(map(len, pieces))}")
            pieces.append(body)
            return 200, {}
        if target.endswith("/volumes"):
            return 200, lines({"result": []})
        if target.endswith("/restore"):
            assert target.split("/")[-2].isalnum()
            return 200, lines({"result": DONE})
        return answer(method, target, body, *rest)

    monkeypatch.setattr(api, "answer", receive)
    monkeypatch.setattr("orchestr8.cli.data.backups.command._CHUNK_BYTES", 1000)
    result = cli(f"backup restore {file} --yes")
    assert result.exit_code == 0, result.output
    assert b"".join(pieces) == file.read_bytes() and len(pieces) == 3


def test_local_file_is_verified_without_the_cluster(cli, api, tmp_path: Path):
    file, key = build.backup(tmp_path), tmp_path / "key"
    key.write_text(KEY.text(), encoding="utf-16")
    assert "is valid: 4 objects at revision 4" in cli.ok(f"backup verify {file} --recovery-key-file {key}")
    file.write_bytes(file.read_bytes()[:-1])
    assert cli(f"backup verify {file} --recovery-key-file {key}").exit_code == 1
    assert not asked(api, "POST", f"{PATH}/latest/verify")


def test_get_writes_a_private_file_only_if_it_is_complete(cli, api, tmp_path: Path):
    whole = build.backup(tmp_path).read_bytes()
    api.canned[("GET", f"{PATH}/{NAME}")] = (200, whole)
    cli.ok(f"backup get {NAME} -o {tmp_path}/a.o8b")
    assert (tmp_path / "a.o8b").read_bytes() == whole and (tmp_path / "a.o8b").stat().st_mode & 0o777 == 0o600
    assert cli(f"backup get {NAME} -o {tmp_path}/a.o8b").exit_code == 4
    api.canned[("GET", f"{PATH}/{NAME}")] = (200, whole[:-9])
    assert cli(f"backup get {NAME} -o {tmp_path}/b.o8b").exit_code == 1
    assert not (tmp_path / "b.o8b").exists()


def test_get_latest_names_the_file_after_the_downloaded_backup(cli, api, tmp_path: Path):
    file = build.backup(tmp_path)
    api.canned[("GET", f"{PATH}/latest")] = (200, file.read_bytes())
    (tmp_path / "usb").mkdir()
    for code in (0, 4):
        assert cli(f"backup get latest -o {tmp_path}/usb").exit_code == code
        (fetched,) = (tmp_path / "usb").iterdir()
        assert fetched.read_bytes() == file.read_bytes() and directory.is_name(fetched.name)


def test_examples_are_shown(cli):
    for line in ("backup --help", "master init --help"):
        assert "--restore FILE" in cli.ok(line)


def test_invalid_file_is_reported_before_any_request_or_prompt(cli, api, tmp_path: Path):
    file = build.backup(tmp_path)
    whole = file.read_bytes()
    cases = {
        b"": "is not an orchestr8 backup",
        b"hello\n": "is not an orchestr8 backup",
        whole[:10]: "its header is incomplete",
        whole[: len(whole) // 2]: "it was truncated or modified",
        whole + b"\n": "it was truncated or modified",
    }
    for data, why in cases.items():
        file.write_bytes(data)
        for verb in ("restore", "verify"):
            result = cli(f"backup {verb} {file}")
            assert result.exit_code == 1 and f"error: {file.name}" in result.stderr and why in result.stderr
    for wrong in (tmp_path, tmp_path / "none.o8b"):
        assert f"{wrong} is not a local file" in cli(f"backup restore {wrong}").stderr
    assert api.requests == []


def test_target_is_shown_and_removed(cli, api):
    target = {"address": "file:///mnt/backups", "secret": ""}
    copies = {"at": None, "problem": "the disk is full"}
    api.canned[("GET", f"{PATH}/target")] = (200, {"target": target, "master": "m1", "copies": copies})
    api.canned[("POST", f"{PATH}/target/remove")] = (200, target)
    shown = cli("backup target show").output
    assert "file:///mnt/backups" in shown and "failing" in shown and "the disk is full" in shown
    assert "file:///mnt/backups were kept" in cli.ok("backup target remove")


def test_target_with_a_password_is_rejected_without_a_request(cli, api):
    result = cli("backup target set sftp://me:hunter2@127.0.0.1/backups")
    assert result.exit_code != 0 and "hunter2" not in result.output
    assert not asked(api, "POST", f"{PATH}/target/set")


@pytest.mark.parametrize("period", ["14", "0d", "1.5d", "36h", "-1d", "no"])
def test_a_bad_lock_period_sends_nothing(cli, api, period):
    result = cli(f"backup target set file:///backups --lock={period}")
    assert result.exit_code == 2 and "such as 14d or 4w, or off" in result.output
    assert not asked(api, "POST", f"{PATH}/target/set")
