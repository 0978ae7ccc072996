"""Waiting for another apt's lock, with the real apt on package lists of its own and without any source."""

from __future__ import annotations

import fcntl
import time
from pathlib import Path

import pytest

from orchestr8.cli.host import packages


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
        monkeypatch.setattr(packages.click, "echo", lambda _: lock.close())  # the other apt ends once we report it
        done = packages.run_when_unlocked(time.monotonic() + seconds, *update)
    assert done.returncode == code, done.stderr
