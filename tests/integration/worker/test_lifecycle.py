"""Tests of the single-worker lock and of detecting a host shutdown."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.errors import ConfigError
from orchestr8.worker import lifecycle


def systemctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, says: str) -> Path:
    """Install a fake systemctl that prints ``says``. Return the directory that marks systemd as running."""
    program = tmp_path / "systemctl"
    program.write_text(f'#!/bin/sh\n[ "$1" = is-system-running ] && echo {says}\nexit 1\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return tmp_path


@pytest.mark.parametrize(
    ("says", "stops"), [("stopping", True), ("running", False), ("degraded", False), ("offline", False)]
)
async def test_systemd_reports_whether_the_host_is_shutting_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, says: str, stops: bool
) -> None:
    systemd = systemctl(tmp_path, monkeypatch, says)
    assert await lifecycle.is_host_shutting_down(tmp_path / "run", systemd) is stops


async def test_marker_file_signals_shutdown_without_systemd(tmp_path: Path) -> None:
    nowhere = tmp_path / "none"
    assert not await lifecycle.is_host_shutting_down(tmp_path, nowhere)
    lifecycle.mark_shutdown(tmp_path)
    assert await lifecycle.is_host_shutting_down(tmp_path, nowhere)
    with lifecycle.worker_lock(tmp_path):
        assert not await lifecycle.is_host_shutting_down(tmp_path, nowhere), (
            "the previous boot's marker must be cleared"
        )


async def test_unavailable_systemctl_does_not_count_as_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path / "empty"))
    assert not await lifecycle.is_host_shutting_down(tmp_path / "run", tmp_path)


def test_lock_rejects_a_second_worker_and_records_the_pid(tmp_path: Path) -> None:
    assert lifecycle.running_pid(tmp_path) == 0
    with lifecycle.worker_lock(tmp_path):
        assert lifecycle.running_pid(tmp_path) == os.getpid()
        with pytest.raises(ConfigError, match="a worker is already running in"), lifecycle.worker_lock(tmp_path):
            raise AssertionError("two of them")
    assert lifecycle.running_pid(tmp_path) == 0
