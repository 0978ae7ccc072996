"""Root does not trust a master's request for a reboot. No test here calls systemd."""

from __future__ import annotations

import pytest

from orchestr8.cli.hosts.local import units
from orchestr8.cli.hosts.upgrade.pending_reboot import reboot_if_required
from orchestr8.cli.output.failures import Failure
from orchestr8.upgrade.paths import UpgradePaths
from tests import ROOT


def test_host_reboots_only_for_an_update_and_without_a_worker_or_an_upgrade(tmp_path, monkeypatch):
    def assert_refused(words):
        with pytest.raises(Failure, match=words):
            reboot_if_required(tmp_path, paths)
        assert not calls

    calls, roles, paths = [], ["master", "worker"], UpgradePaths(state=tmp_path)
    monkeypatch.setattr(units, "call", lambda *words: calls.append(words))
    monkeypatch.setattr(units, "active_roles", lambda: roles)
    paths.known_good.parent.mkdir()
    paths.known_good.symlink_to("old")
    assert_refused("no update requires it")
    (tmp_path / "run").mkdir()
    (tmp_path / "run/reboot-required").touch()
    assert_refused("it runs a worker")
    roles.remove("worker")
    assert_refused("an upgrade is in progress")
    paths.known_good.unlink()
    assert "updates were installed" in reboot_if_required(tmp_path, paths)
    assert calls == [("systemctl", "reboot")]


def test_units_watch_and_remove_the_file_that_the_master_creates():
    for kind in ("path", "service"):
        assert f"{UpgradePaths().reboot_request}\n" in (ROOT / f"systemd/orchestr8-reboot.{kind}").read_text()
