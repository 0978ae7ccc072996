"""Tests of a volume's directory after a crash."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from orchestr8.api.storage.trash_entry import REPLACED, TrashOrigin
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories

ORIGIN = TrashOrigin(volume="pv", reason=REPLACED)


@pytest.mark.parametrize(("is_taken", "kept", "trashed"), [(False, "new", "old"), (True, "old", "new")])
def test_entry_is_in_the_trash_or_in_use_after_a_crash(tmp_path, monkeypatch, is_taken, kept, trashed):
    volumes, crashed = VolumeDirectories(tmp_path / "volumes"), VolumeDirectories(tmp_path / "crashed")
    volumes.prepare()
    for name in ("old", "new"):
        staging = volumes.new_files("pv")
        (staging / name).touch()
        volumes.publish("pv", staging, ORIGIN)
    take = volumes.trash.take

    def take_and_copy_the_disk(*arguments):
        if not is_taken:
            shutil.copytree(volumes.root, crashed.root, symlinks=True)
        take(*arguments)
        if is_taken:
            shutil.copytree(volumes.root, crashed.root, symlinks=True)

    monkeypatch.setattr(volumes.trash, "take", take_and_copy_the_disk)
    volumes.undelete("pv", volumes.trash.entries()[0].id, ORIGIN)
    crashed.prepare()
    assert [each.name for each in Path(crashed.files("pv")).iterdir()] == [kept]
    (entry,) = crashed.trash.entries()
    assert [each.name for each in crashed.trash.generation(entry.id).iterdir()] == [trashed]
    for each in (volumes, crashed):
        assert not (each.root / "pv/next-data").is_symlink()
