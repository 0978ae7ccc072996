"""Tests of copying files to and from containers with kubectl and our CLI."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from tests.cluster.clients.objects import RUNS
from tests.cluster.clients.programs import Program
from tests.support.cluster.streams.attach import start


@pytest.mark.parametrize("name", ["kubectl", "orchestr8"])
def test_cp_round_trips_large_files_and_directories(name: str, kubectl: Program, cli: Program, tmp_path: Path) -> None:
    program = kubectl if name == "kubectl" else cli
    start(kubectl, "p", RUNS)
    tree = tmp_path / "tree"
    (tree / "sub").mkdir(parents=True)
    (tree / "big").write_bytes(random.Random(3).randbytes(24_000_000))
    (tree / "sub" / "all").write_bytes(bytes(range(256)) * 7)
    (tree / "sub" / "tool").write_text("#!/bin/sh\n")
    (tree / "sub" / "tool").chmod(0o755)
    program("cp", str(tree), "p:/tmp/")
    assert kubectl.out("exec", "p", "--", "stat", "-c", "%a", "/tmp/tree/sub/tool") == "755"
    program("cp", "p:/tmp/tree", str(tmp_path / "back"))
    program("cp", "p:/tmp/tree/sub/all", str(tmp_path / "one"))
    for path in ("big", "sub/all", "sub/tool"):
        assert (tmp_path / "back" / path).read_bytes() == (tree / path).read_bytes()
    assert (tmp_path / "one").read_bytes() == bytes(range(256)) * 7


def test_cp_reports_a_missing_source(kubectl: Program, cli: Program, tmp_path: Path) -> None:
    start(kubectl, "p", RUNS)
    assert "no such file" in cli("cp", str(tmp_path / "nothing"), "p:/tmp/", code=3).stderr.lower()
    assert "no such file" in cli("cp", "p:/nothing", str(tmp_path / "x"), code=1).stderr.lower()
    assert not (tmp_path / "x").exists()
