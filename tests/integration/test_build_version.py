"""Tests that a build's version identifies the build, and that later builds sort after earlier ones."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from hatchling.metadata.core import ProjectMetadata
from hatchling.plugin.manager import PluginManager
from packaging.version import Version

import hatch_build
from orchestr8.release.manifest import UPGRADES_FROM, VERSION_PATTERN, is_newer
from orchestr8.version import VERSION
from tests.fakes.releases import TRUSTED, small_release
from tests.support.cli import released

NUMBER = VERSION.partition("+")[0]
RELEASED = ["0.1.0", "0.1.20261229215934+g961f5a10", "0.2.0+20261231231734.gfeb1bfb6", released.VERSION]
# Runs in a release's source tree, and prints what keeps that release from upgrading to each file.
OBSTACLES = """\
import pathlib, sys
from orchestr8.release import file
assert pathlib.Path(file.__file__).is_relative_to(pathlib.Path.cwd())
from orchestr8.upgrade.compatibility import path_obstacle
for name in sys.argv[3:]:
    manifest = file.load(pathlib.Path(name), [bytes.fromhex(sys.argv[2])]).manifest
    print(f"{manifest.version}: {path_obstacle(sys.argv[1], manifest)}")
"""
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


def version(tree: Path) -> str:
    return hatch_build.stamp(tree)["VERSION"]


def test_git_version_reflects_the_commit_and_local_changes(tree: Path) -> None:
    first, stamp = commit(tree, 1), hatch_build.stamp(tree)
    assert stamp["VERSION"] == f"{NUMBER}+20300101100000.g{first}"
    assert re.fullmatch(f"{first}[0-9a-f]{{32}}", stamp["COMMIT"])
    assert stamp["DATE"] == "2030-01-01T10:00:00Z"
    (tree / "README.md").write_text("is in no program")
    assert version(tree) == stamp["VERSION"]
    changed = set()
    for text in ("a = 1", "a = 2"):
        (tree / "orchestr8" / "new.py").write_text(text)
        changed.add(version(tree))
    assert len(changed) == 2
    assert all(each.startswith(f"{stamp['VERSION']}.changed.") for each in changed)
    commit(tree, 2)
    built = [*RELEASED, stamp["VERSION"], *sorted(changed, key=Version), version(tree)]
    assert sorted(built, key=Version) == built
    assert all(SEMANTIC.fullmatch(each) and re.match(VERSION_PATTERN, each) for each in built)
    assert is_newer(built[-1], stamp["VERSION"])


def test_only_the_unchanged_commit_with_the_matching_tag_has_the_plain_number(tree: Path) -> None:
    commit(tree, 1)
    untagged = hatch_build.stamp(tree)
    subprocess.run(["git", "-C", tree, "update-ref", "refs/tags/v99.0.0", "HEAD"], check=True)
    assert hatch_build.stamp(tree) == untagged
    subprocess.run(["git", "-C", tree, "update-ref", f"refs/tags/v{NUMBER}", "HEAD"], check=True)
    assert hatch_build.stamp(tree) == untagged | {"VERSION": NUMBER}
    (tree / "orchestr8" / "new.py").write_text("a = 1")
    assert version(tree).startswith(f"{untagged['VERSION']}.changed.")
    second = commit(tree, 2)
    assert version(tree) == f"{NUMBER}+20300102100000.g{second}"


def test_version_without_git_reflects_the_file_contents(tree: Path) -> None:
    before = version(tree)
    assert re.fullmatch(rf"{NUMBER}\+\d{{14}}\.files\.[0-9a-f]{{8}}", before)
    (tree / "orchestr8" / "new.py").write_text("a = 1")
    assert Version(version(tree)) != Version(before)


def test_rebuild_keeps_an_existing_version(tree: Path) -> None:
    (tree / "orchestr8" / "version.py").write_text('"""Name."""\nVERSION = "0.1.5"\nCOMMIT = "abc"\nDATE = "then"\n')
    commit(tree, 1)
    assert hatch_build.stamp(tree) == {"VERSION": "0.1.5", "COMMIT": "abc", "DATE": "then"}


@pytest.mark.parametrize("url", ["", "https://git.example/o/r"])
def test_package_metadata_has_only_the_address_that_the_build_was_given(url: str, monkeypatch) -> None:
    monkeypatch.setenv("ORCHESTR8_PROJECT_URL", url)
    urls = ProjectMetadata(str(hatch_build.ROOT), PluginManager()).core.urls
    assert urls.get("Changelog") == (f"{url}/blob/HEAD/CHANGELOG.md" if url else None)
    assert all(each.startswith("https://git.example/") for each in urls.values())


def test_changelog_and_security_policy_name_this_version() -> None:
    headings = re.findall(r"^## (\d.+)", (hatch_build.ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert headings[0].removesuffix(" (unreleased)") == NUMBER and headings[1] == UPGRADES_FROM
    released = next(each for each in headings if "unreleased" not in each)
    assert f"| {released} | yes |" in (hatch_build.ROOT / "SECURITY.md").read_text()


def test_the_last_release_accepts_every_form_of_this_version(tree: Path) -> None:
    versions = [NUMBER, version(tree)]
    commit(tree, 1)
    versions.append(version(tree))
    (tree / "orchestr8" / "new.py").write_text("a = 1")
    versions.append(version(tree))
    files = [small_release(tree / each, each, upgrades_from=UPGRADES_FROM) for each in [*versions, "0.1.5"]]
    released.extract_source(tree / "release")
    command = [sys.executable, "-c", OBSTACLES, released.VERSION, TRUSTED[0].hex(), *files]
    *accepted, older = subprocess.check_output(command, cwd=tree / "release", text=True).splitlines()
    assert accepted == [f"{each}: " for each in versions]
    assert "older than" in older
