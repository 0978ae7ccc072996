"""Tests of `orchestr8 master init`, which sets up the first master of a cluster."""

from __future__ import annotations

import tomllib
from pathlib import Path

import msgspec
from click.testing import CliRunner

from orchestr8 import config
from orchestr8.backup import recovery_keys
from orchestr8.cli.hosts.setup import adoption
from orchestr8.cli.hosts.setup.init import init
from orchestr8.util.settings_sources import as_toml


def test_init_uses_existing_settings(tmp_path: Path) -> None:
    file, state = tmp_path / "master.toml", tmp_path / "state"
    file.write_text(f'[master]\ndata_dir = "{state}"\nrpc_port = 7500\n')
    arguments = [f"--config={file}", "--name=m1", "--address=10.0.0.1", f"--kubeconfig={tmp_path}/admin"]
    done = CliRunner().invoke(init, arguments)
    assert done.exit_code == 0, done.output
    assert (state / "pki" / "ca.key").exists()
    assert config.load_master(file).members == {"m1": "10.0.0.1:7500"}


def test_failed_init_resumes_and_a_finished_one_is_rejected(tmp_path: Path) -> None:
    file, pki, kubeconfig = tmp_path / "master.toml", tmp_path / "state" / "pki", tmp_path / "kube" / "admin"
    places = [f"--config={file}", f"--data-dir={pki.parent}", f"--kubeconfig={kubeconfig}"]
    kubeconfig.parent.write_text("a file where the directory should be")
    failed = CliRunner().invoke(init, [*places, "--name=m1", "--address=10.0.0.1"])
    assert (failed.exit_code, failed.stdout.split()[-1]) == (1, recovery_keys.load(pki)[0].text())
    ca_key = (pki / "ca.key").read_bytes()
    kubeconfig.parent.unlink()

    renamed = CliRunner().invoke(init, [*places, "--name=m2", "--address=10.0.0.1"])
    assert (renamed.exit_code, "already named m1" in renamed.stderr) == (4, True)
    resumed = CliRunner().invoke(init, [*places, "--address=10.0.0.2"])
    assert resumed.exit_code == 0, resumed.output
    assert (pki / "ca.key").read_bytes() == ca_key
    assert recovery_keys.load(pki)[0].text() == resumed.stdout.split()[-1]
    assert config.load_master(file).members == {"m1": "10.0.0.2:7443"}
    assert "https://10.0.0.2:6443" in kubeconfig.read_text()
    assert CliRunner().invoke(init, [*places, "--address=10.0.0.2"]).exit_code == 4


def test_adoption_keeps_only_the_settings_that_the_units_would_lose() -> None:
    labels = {"example.com/zone": 'a "b" 😀'}
    worker = config.WorkerSection(name="h1", masters=("127.0.0.1:7443",), labels=labels, max_pods=7)
    ran_with = config.WorkerSettings(worker=worker, log=config.LogSection(level="debug"))
    saved = tomllib.loads(as_toml("saved", msgspec.to_builtins(ran_with)))
    changed = adoption.changed_settings(saved, msgspec.to_builtins(config.WorkerSettings()))
    assert changed == {"worker": {"labels": labels, "max_pods": 7}}
