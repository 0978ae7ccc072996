"""Tests of waiting for the apt lock. They run the real apt with private package lists and no sources."""

from __future__ import annotations

import fcntl
import time
from pathlib import Path

import pytest

from orchestr8.cli.hosts.local import packages


@pytest.mark.parametrize(("seconds", "code"), [(600, 0), (0, 100)], ids=["released", "deadline"])
def test_update_waits_for_the_lock_until_the_deadline(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seconds: int, code: int
) -> None:
    lists = tmp_path / "var/lib/apt/lists"
    for directory in (lists / "partial", tmp_path / "var/cache/apt", tmp_path / "etc/apt"):
        directory.mkdir(parents=True)
    (tmp_path / "apt.conf").write_text(f'Dir "{tmp_path}";\nDir::State::status "/dev/null";\n')
    update = ("env", "LC_ALL=C", f"APT_CONFIG={tmp_path}/apt.conf", "apt-get", "update")
    with (lists / "lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        monkeypatch.setattr(time, "sleep", lambda _: None)
        # release the lock once the wait is reported
        monkeypatch.setattr(packages, "echo", lambda _: lock.close())
        done = packages.run_when_unlocked(time.monotonic() + seconds, *update)
    assert done.returncode == code, done.stderr
