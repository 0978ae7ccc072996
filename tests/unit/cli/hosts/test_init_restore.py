"""Tests of `orchestr8 master init --restore` that need no running master."""

from __future__ import annotations

import json
import re
import socket
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from orchestr8.backup import archive, new_cluster
from orchestr8.backup.new_cluster import NewCluster
from orchestr8.cli.hosts.setup import init_restore
from orchestr8.cli.hosts.setup.init import init
from orchestr8.cli.hosts.setup.init_restore import print_next_steps
from orchestr8.config import load_master, load_worker
from tests.support.backup import build


def test_printed_command_points_workers_at_the_new_master(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    state = build.state()
    contents = archive.Contents(ca_pem=b"", ca_key_pem=b"", members={}, network={})
    verified = archive.Verified(header=build.header(state), contents=contents, digest="", chunks=1, objects=state.count)
    print_next_steps(NewCluster(verified, {"m1": "10.9.0.1:7443"}, None), "m1", tmp_path / "master.toml")
    (line,) = re.findall(r"^ *(printf .*)$", capsys.readouterr().out, re.MULTILINE)
    directory = tmp_path / "worker.d"
    directory.mkdir()
    before = {"name": "w1", "masters": ["10.0.0.1:7443"]}  # as written by `orchestr8 join`
    (directory / "10-join.toml").write_text(
        "[worker]\n" + "".join(f"{k} = {json.dumps(v)}\n" for k, v in before.items())
    )
    subprocess.run(["sh", "-c", line.replace("/etc/orchestr8", str(tmp_path))], check=True)
    (tmp_path / "worker.toml").touch()
    settings = load_worker(tmp_path / "worker.toml", environ={})
    assert (settings.worker.name, tuple(settings.worker.masters)) == ("w1", ("10.9.0.1:7443",))


def test_interrupted_restore_is_repeated_but_a_finished_one_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    places = [f"--config={tmp_path}/master.toml", f"--data-dir={tmp_path}/state", f"--kubeconfig={tmp_path}/admin"]
    restore = [*places, "--name=m1", f"--restore={build.backup(tmp_path)}", f"--recovery-key={build.KEY.text()}"]
    monkeypatch.setattr(init_restore, "reachable_masters", lambda addresses: [])  # 10.0.0.1 may exist
    with monkeypatch.context() as patched:
        patched.setattr(init_restore, "write_settings", Mock(side_effect=KeyboardInterrupt))
        assert CliRunner().invoke(init, restore).exit_code != 0
    refused = CliRunner().invoke(init, [*places, "--address=10.0.0.1"])
    assert (refused.exit_code, "restore on this host is unfinished" in refused.output) == (4, True)
    repeated = CliRunner().invoke(init, restore)
    assert repeated.exit_code == 0, repeated.output
    assert load_master(tmp_path / "master.toml").members == {"m1": "10.0.0.1:7443"}
    assert CliRunner().invoke(init, restore).exit_code == 4


def test_restore_is_refused_while_a_former_master_answers(tmp_path: Path) -> None:
    places = [f"--config={tmp_path}/master.toml", f"--data-dir={tmp_path}/state", f"--kubeconfig={tmp_path}/admin"]
    options = ["--name=spare", "--address=127.0.0.9", "--force", f"--recovery-key={build.KEY.text()}"]
    restore, state, authority = (
        [*places, *options, f"--restore={tmp_path}/a.o8b"],
        build.state(),
        build.authority(),
    )
    with socket.create_server(("127.0.0.2", 0)) as former:
        address = f"127.0.0.2:{former.getsockname()[1]}"
        contents = archive.Contents(
            ca_pem=authority.certificate_pem, ca_key_pem=authority.key_pem, members={"m2": address}, network={}
        )
        archive.write(tmp_path / "a.o8b", build.KEY, build.header(state), contents, state.dump_for_backup())
        refused = CliRunner().invoke(init, restore)
    assert refused.exit_code == 4 and f"still answers: master m2 ({address})" in " ".join(refused.output.split())
    assert not new_cluster.holds_data(tmp_path / "state") and not (tmp_path / "master.toml").exists()

    restored = CliRunner().invoke(init, restore)
    assert restored.exit_code == 0, restored.output
    kubeconfig = (tmp_path / "admin").read_text()
    assert "127.0.0.9" in kubeconfig and "127.0.0.2" not in kubeconfig, "commands must not fail over to the original"
