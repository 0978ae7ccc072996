"""Real restic with real S3 and SFTP servers."""

from __future__ import annotations

import json
import os
from pathlib import Path

import msgspec
import pytest

from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.messages import Repository, Retention
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.process import run_restic
from orchestr8.backup.restic.runner import open_restic
from orchestr8.util.trees import remove_tree
from tests.support.backup.servers import Garage, Server, Sshd


def repository_on(server: Server) -> Repository:
    return Repository(address=server.address, path="volumes/a/b", password="secret", credentials=server.credentials)


def fill(root: Path) -> None:
    (root / "dir").mkdir(parents=True)
    (root / "dir/file").write_bytes(os.urandom(100_000))
    os.setxattr(root / "dir/file", "user.colour", b"red")
    os.chown(root / "dir/file", 70, 71)
    (root / "dir/file").chmod(0o2750)
    (root / "hard").hardlink_to(root / "dir/file")
    (root / "soft").symlink_to("/nowhere")
    with (root / "sparse").open("wb") as sparse:
        sparse.truncate(32 << 20)
    os.chown(root, 999, 998)
    root.chmod(0o700)


def describe(root: Path) -> dict[str, object]:
    def entry(path: Path) -> object:
        info = path.lstat()
        content = path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()
        attributes = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        return info.st_uid, info.st_gid, info.st_mode, info.st_nlink, info.st_mtime_ns, hash(content), attributes

    return {str(path.relative_to(root)): entry(path) for path in root.rglob("*")}


async def test_files_survive_in_s3_and_plain_restic_restores_them(garage: Garage, tmp_path: Path) -> None:
    first_path, second_path, ours, plain = (tmp_path / name for name in ("files-1", "files-2", "ours", "plain"))
    fill(first_path)
    ours.mkdir()
    repository = repository_on(garage)
    async with open_restic(repository, tmp_path / "work") as restic:
        first = await restic.back_up(first_path, volume_uid="u", is_manual=True)
        first_path.rename(second_path)
        second = await restic.back_up(second_path, volume_uid="u", is_live_copy=True)
        assert await restic.list_backups() == [first, second]
        await restic.restore(first.id, ours, verify=True)
    garage.plain_restic(repository, "restore", "latest", "--target", str(plain))

    assert describe(ours) == describe(plain) == describe(second_path)
    assert (ours.stat().st_uid, ours.stat().st_gid, ours.stat().st_mode & 0o7777) == (999, 998, 0o700)
    assert (ours / "sparse").stat().st_blocks < 100
    summary = json.loads(garage.plain_restic(repository, "snapshots", "--json", second.id))[0]["summary"]
    assert (summary["files_new"], summary["files_changed"], summary["files_unmodified"]) == (0, 0, 3)
    assert not list((tmp_path / "work/runs").iterdir())


async def test_restore_is_repeated_after_a_pack_was_missing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_during_prune(invocation, arguments, **options):
        if arguments[0] != "restore" or hidden:
            return await run_restic(invocation, arguments, **options)
        hidden.append(pack := max(tmp_path.glob("target/volumes/a/b/data/*/*"), key=os.path.getsize))
        moved = pack.rename(tmp_path / "moved")
        try:
            return await run_restic(invocation, arguments, **options)
        finally:
            moved.rename(pack)

    hidden, data, restored = [], tmp_path / "data", tmp_path / "restored"
    monkeypatch.setattr("orchestr8.backup.restic.runner.run_restic", run_during_prune)
    fill(data)
    for each in (restored, tmp_path / "target" / CLUSTER_REPOSITORY):
        each.mkdir(parents=True)
    repository = Repository(address=f"file://{tmp_path}/target", path="volumes/a/b", password="secret")
    async with open_restic(repository, tmp_path / "work") as restic:
        await restic.restore((await restic.back_up(data, volume_uid="u")).id, restored)
    assert hidden and describe(restored) == describe(data)


async def test_sftp_checks_the_host_key_and_retention_spares_an_earlier_volume(tmp_path: Path) -> None:
    data, restored = tmp_path / "data", tmp_path / "restored"
    data.mkdir()
    restored.mkdir()
    (data / "state").write_text("precious")
    with Sshd(tmp_path / "sshd") as sshd:
        repository = repository_on(sshd)
        async with open_restic(repository, tmp_path / "work") as restic:
            earlier = await restic.back_up(data, volume_uid="earlier")
            remove_tree(data)
            data.mkdir()
            old = await restic.back_up(data, volume_uid="new")
            empty = await restic.back_up(data, volume_uid="new")
            assert await restic.prune("new", Retention(last=1, daily=0, weekly=0, monthly=0)) == [old]
            assert await restic.list_backups() == [earlier, empty]
            await restic.dump(earlier.id, "state", tmp_path / "dumped")
            await restic.restore(empty.id, restored)
        assert (tmp_path / "dumped").read_text() == "precious"
        assert not list(restored.iterdir())

        other_key = f"[{sshd.ip}]:{sshd.port} {(sshd.directory / 'client_key.pub').read_text()}"
        for change, words in (
            ({"credentials": sshd.credentials | {"known_hosts": other_key}}, "matches its known_hosts"),
            ({"password": "wrong"}, "another recovery key"),
        ):
            async with open_restic(msgspec.structs.replace(repository, **change), tmp_path / "work") as restic:
                with pytest.raises(ResticFailed, match=words):
                    await restic.list_backups()
