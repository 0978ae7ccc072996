"""Tests of the next step that `install` suggests."""

import pytest

from orchestr8 import config
from orchestr8.cli.hosts.local import units
from orchestr8.cli.hosts.setup.install import _next_steps


@pytest.mark.parametrize(
    ("kept", "command"),
    [
        ((), "master init --worker"),
        (("worker",), "systemctl enable --now orchestr8-worker.service"),
        (("master", "worker"), "systemctl enable --now orchestr8-master.service orchestr8-worker.service"),
    ],
)
def test_roles_that_uninstall_kept_are_started_again(kept, command, tmp_path, monkeypatch):
    monkeypatch.setattr(config, "STATE_DIR", tmp_path)
    monkeypatch.setattr(units, "active_roles", list)
    monkeypatch.setattr(units, "is_systemd_running", lambda: True)
    for role in kept:
        (tmp_path / role / "pki").mkdir(parents=True)
        (tmp_path / role / "pki/identity.pem").touch()
    assert _next_steps(units.ROLES).endswith(command)
