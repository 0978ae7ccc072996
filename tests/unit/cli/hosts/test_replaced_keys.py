"""Tests of `orchestr8 master init --restore --replace-keys` that need no running master."""

from __future__ import annotations

import random
import re
from unittest.mock import Mock

from click.testing import CliRunner

from orchestr8.backup import key_sync, recovery_keys
from orchestr8.cli.hosts.setup import init_restore
from orchestr8.cli.hosts.setup.init import init
from orchestr8.master.volume_rules.backup_target import target_writes
from orchestr8.pki import authorities
from orchestr8.util.names import NameGenerator
from tests.support.backup import build
from tests.support.backup.master import with_kube_system
from tests.support.store.build import run, txn


def test_an_interrupted_replacement_is_repeated_with_the_old_key(tmp_path, monkeypatch):
    state, target, pki = with_kube_system(), tmp_path / "target", tmp_path / "state" / "pki"
    run(state, key_sync.publish_key(state.view(), build.KEY, "key", build.NOW))
    run(state, txn(*target_writes(state.view(), f"file://{target}", "", NameGenerator(random.Random(1)), build.NOW)))
    places = [f"--config={tmp_path}/master.toml", f"--data-dir={tmp_path}/state", f"--kubeconfig={tmp_path}/admin"]
    restore = [*places, "--name=m1", f"--restore={build.backup(tmp_path, state)}", "--replace-keys"]
    monkeypatch.setattr(init_restore, "reachable_masters", lambda addresses: [])  # 10.0.0.1 may exist

    def attempt():
        return CliRunner().invoke(init, restore, input=build.KEY.text())

    assert "Mount the backup target" in " ".join(attempt().output.split()) and not pki.exists()
    target.mkdir()
    with monkeypatch.context() as patched:
        patched.setattr(init_restore, "write_settings", Mock(side_effect=KeyboardInterrupt))
        assert "O8R-" not in attempt().output and pki.exists()
    repeated = attempt()
    assert repeated.exit_code == 0, repeated.output
    (key,) = recovery_keys.load(pki)
    assert key != build.KEY and re.findall(r"O8R-\S+", repeated.output) == [key.text()]
    assert (directory := target / f"key-{key.id[:8]}").is_dir() and f"file://{directory}\n" in repeated.output
    assert build.authority().certificate_pem not in authorities.load(pki).lineage
    assert attempt().exit_code == 4 and recovery_keys.load(pki) == (key,)
