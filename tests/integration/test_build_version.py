"""Tests that a build's version identifies the build, and that later builds sort after earlier ones."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.version import Version

import hatch_build
from orchestr8.release import build_info

RELEASED = Version("0.1.0")
SEMANTIC = re.compile(r"\d+\.\d+\.\d+(\+[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*)?")


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    for name in ("pyproject.toml", "hatch_build.py", "orchestr8/version.py", "systemd/orchestr8-master.service"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(hatch_build.ROOT / name, tmp_path / name)
    return tmp_path


def commit(tree: Path, day: int) -> str:
    when = f"2030-01-{day:02}T12:00:00+02:00"
    who = {f"GIT_{role}_{what}": "a" for role in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")}
    git = ["git", "-C", str(tree), "-c", "commit.gpgsign=false"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    subprocess.run([*git, "add", "."], check=True)
    environment = {**os.environ, **who, "GIT_AUTHOR_DATE": when, "GIT_COMMITTER_DATE": when}
    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "-m", "x"], check=True, env=environment)
    return subprocess.run([*git, "rev-parse", "HEAD"], check=True, capture_output=True, text=True).stdout[:8]


def test_git_version_reflects_the_commit_and_local_changes(tree: Path) -> None:
    first, first_version = commit(tree, 1), hatch_build.version(tree)
    assert first_version == f"0.1.20300101100000+g{first}"
    assert re.fullmatch(f"{first}[0-9a-f]{{32}}", hatch_build.commit(tree))
    assert build_info.date(first_version) == "2030-01-01T10:00:00Z"
    (tree / "README.md").write_text("is in no program")
    assert hatch_build.version(tree) == first_version
    changed = set()
    for text in ("a = 1", "a = 2"):
        (tree / "orchestr8" / "new.py").write_text(text)
        changed.add(hatch_build.version(tree))
    assert len(changed) == 2
    assert all(each.startswith(f"{first_version}.changed.") for each in changed)
    commit(tree, 2)
    built = [RELEASED, Version(first_version), *map(Version, sorted(changed)), Version(hatch_build.version(tree))]
    assert sorted(built) == built
    assert all(SEMANTIC.fullmatch(str(each)) for each in built)


def test_version_without_git_reflects_the_file_contents(tree: Path) -> None:
    before = hatch_build.version(tree)
    assert re.fullmatch(r"0\.1\.\d{14}\+files\.[0-9a-f]{8}", before)
    (tree / "orchestr8" / "new.py").write_text("a = 1")
    assert Version(hatch_build.version(tree)) != Version(before)


def test_rebuild_keeps_an_existing_version(tree: Path) -> None:
    (tree / "orchestr8" / "version.py").write_text('VERSION = "0.1.5+gabc"\nCOMMIT = "abcdef"\n')
    commit(tree, 1)
    assert (hatch_build.version(tree), hatch_build.commit(tree)) == ("0.1.5+gabc", "abcdef")
