"""Tests of the release file's shell stub under dash, bash and BusyBox: it unpacks once, into a per-user cache."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.fakes.releases import small_release


@pytest.fixture(params=["dash", "bash", "busybox"])
def run(request, tmp_path: Path):
    tools = tmp_path / "tools"
    tools.mkdir()
    if request.param == "busybox":
        subprocess.run([shutil.which("busybox"), "--install", "-s", tools], check=True)
    else:
        (tools / "sh").symlink_to(shutil.which(request.param))
    path = str(tools) if request.param == "busybox" else os.environ["PATH"]
    environment = {"PATH": path, "XDG_CACHE_HOME": str(tmp_path / "a cache")}

    def run(*words, **options) -> subprocess.CompletedProcess[str]:
        return subprocess.run([tools / "sh", *words], env=environment, capture_output=True, text=True, **options)

    return run


def cached(tmp_path: Path) -> list[str]:
    return sorted(name.partition("-")[0] for name in os.listdir(tmp_path / "a cache/orchestr8"))


def test_stub_unpacks_once_and_passes_its_arguments_through(run, tmp_path):
    release = small_release(tmp_path / "a release", "0.2.0")
    done = run(release, "a  b", "$c")
    assert done.stdout == "0.2.0 a  b $c\n"
    assert done.stderr == f"unpacking orchestr8 into {tmp_path}/a cache/orchestr8 (first run only)\n"
    assert run(release).stderr == ""
    (tree,) = (tmp_path / "a cache/orchestr8").iterdir()
    assert tree.parent.stat().st_mode & 0o777 == 0o700
    assert (tree / "orchestr8").read_bytes() == release.read_bytes()
    (tree / "bin/orchestr8").write_text("#!/bin/sh\nexit 7\n")
    assert run(release).returncode == 7


def test_foreign_tree_in_the_cache_is_not_run(run, tmp_path):
    release = small_release(tmp_path / "release", "0.2.0")
    run(release)
    (tree,) = (tmp_path / "a cache/orchestr8").iterdir()
    tree.symlink_to(tree.rename(tmp_path / "elsewhere"))
    done = run(release)
    assert (done.returncode, done.stdout) == (1, "") and "belongs to another user" in done.stderr


def test_the_cache_keeps_three_versions(run, tmp_path):
    for minor in range(2, 6):
        assert run(small_release(tmp_path / "release", f"0.{minor}")).returncode == 0
        (tree,) = (tmp_path / "a cache/orchestr8").glob(f"0.{minor}-*")
        os.utime(tree, (minor, minor))
    assert cached(tmp_path) == ["0.3", "0.4", "0.5"]


def test_unrunnable_file_reports_why_and_leaves_no_cache_entry(run, tmp_path):
    release = small_release(tmp_path / "release", "0.2.0")
    with release.open("rb") as piped:
        results = {"from a pipe": run(stdin=piped)}
    release.write_bytes(release.read_bytes()[:-1])
    results["cut off or changed"] = run(release)
    results["is for Linux riscv64"] = run(small_release(release, "0.2.0", architecture="riscv64"))
    for words, done in results.items():
        assert (done.returncode, done.stdout) == (1, "") and words in done.stderr, done.stderr
    assert cached(tmp_path) == []
