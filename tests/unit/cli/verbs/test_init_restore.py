"""Tests that the follow-up command that `orchestr8 master init --restore` prints works."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from orchestr8.backup import archive
from orchestr8.backup.new_cluster import NewCluster
from orchestr8.cli.verbs.init import print_restored
from orchestr8.config import load_worker
from tests.support.backup import build


def test_printed_command_points_workers_at_the_new_master(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    state = build.state()
    contents = archive.Contents(ca_pem=b"", ca_key_pem=b"", members={}, network={})
    verified = archive.Verified(header=build.header(state), contents=contents, digest="", chunks=1, objects=state.count)
    print_restored(NewCluster(verified, {"m1": "10.9.0.1:7443"}, None), "m1", tmp_path / "master.toml")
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
