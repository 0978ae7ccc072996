"""A move from Docker is ended after a restart of the host. tests/cluster/data/test_from_docker.py uses real Docker."""

from __future__ import annotations

import configparser
import shlex
import sys

from orchestr8.cli.applications.compose.from_docker import guard
from orchestr8.cli.hosts.local import units


def test_guard_starts_again_when_the_host_boots(tmp_path, monkeypatch):
    monkeypatch.setattr(units, "UNIT_DIR", tmp_path)
    monkeypatch.setattr(guard, "_WANTS", tmp_path / guard._WANTS.name)
    monkeypatch.setattr(units, "is_systemd_running", lambda: True)
    monkeypatch.setattr(units, "call", lambda *words: "")
    guard.start_guard("shop")

    (enabled,) = (tmp_path / "multi-user.target.wants").iterdir()
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(enabled.read_text())
    command = shlex.split(unit["Service"]["ExecStart"])
    assert sys.executable in command and command[-3:] == ["-m", guard.__name__, "shop"]
    assert "docker.service" in unit["Unit"]["After"].split()
