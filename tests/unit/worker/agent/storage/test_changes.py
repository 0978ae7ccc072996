"""Tests of the summary of files that changed since a snapshot."""

from __future__ import annotations

import shutil

from orchestr8.rpc.methods.volumes import ChangeSummary
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.storage.changes import summarize_changes


def test_changes_are_counted_without_following_symlinks(tmp_path):
    before, after = tmp_path / "before", tmp_path / "after"
    (before / "sub").mkdir(parents=True)
    for name in ("same", "grown", "sub/file"):
        (before / name).write_text("old")
    shutil.copytree(before, after)
    (after / "grown").write_text("longer")
    remove_tree(after / "sub")
    (after / "sub").symlink_to(before / "sub")
    examples = [("modified", "grown"), ("added", "sub"), ("deleted", "sub/file")]
    expected = ChangeSummary(added=1, modified=1, deleted=1, examples=examples)
    assert summarize_changes(str(before), str(after)) == expected


def test_large_directory_gives_an_incomplete_summary(tmp_path):
    for name in ("before", "after"):
        (tmp_path / name).mkdir()
    for number in range(30):
        (tmp_path / "after" / str(number)).touch()
    summary = summarize_changes(str(tmp_path / "before"), str(tmp_path / "after"), max_entries=20)
    assert (summary.added, len(summary.examples), summary.complete) == (20, 10, False)
