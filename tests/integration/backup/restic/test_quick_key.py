"""The quick key file, with real restic and each kind of target."""

from __future__ import annotations

import json
import os
from contextlib import ExitStack

import pytest

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic import runner, saving
from orchestr8.backup.restic.messages import Repository, Retention
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.runner import open_restic
from orchestr8.backup.versions.bucket import Bucket, BucketRepository
from tests.support.backup.servers import Garage, Sshd


async def list_keys(restic) -> dict[str, bool]:
    """Return whether restic has opened the repository with each key, by its user."""
    return {each["userName"]: each["current"] for each in json.loads((await restic._read("key", "list")).text)}


@pytest.mark.parametrize("server_class", [None, Garage, Sshd])
async def test_restic_opens_a_new_repository_with_it(server_class, tmp_path):
    with ExitStack() as stack:
        server = server_class and stack.enter_context(server_class(tmp_path / "server"))
        address, credentials = (server.address, server.credentials) if server else (tmp_path.as_uri(), {})
        if server_class is Sshd:
            address += "/with%20%22marks%22%20[*]"
        repository = Repository(address=address, path="cluster", password="secret", credentials=credentials)
        async with open_restic(repository, tmp_path / "work") as restic:
            await restic.ensure_repository()
            assert await list_keys(restic) == {"orchestr8": True} | ({} if server_class is Garage else {"root": False})
        wrong = Repository(address=address, path="cluster", password="other", credentials=credentials)
        async with open_restic(wrong, tmp_path / "work") as restic:
            with pytest.raises(ResticFailed, match="another recovery key"):
                await restic.ensure_repository()


async def test_a_repository_works_without_it_and_gets_one_when_it_is_pruned(tmp_path, monkeypatch):
    async def refuse(*_):
        raise OSError("no space")

    (files := tmp_path / "files").mkdir()
    async with open_restic(Repository(address=tmp_path.as_uri(), path="cluster", password="p"), tmp_path) as restic:
        with monkeypatch.context() as patch:
            patch.setattr(runner, "upload_key_file", refuse)
            backup = await restic.back_up(files, volume_uid="u", is_trusted=True)
        assert await list_keys(restic) == {"root": True}
        for _ in range(2):
            await restic.prune("u", Retention())
        assert len(list((tmp_path / "cluster/keys").iterdir())) == 2 and (await list_keys(restic))["orchestr8"]
        assert await restic.list_backups() == [backup]


def in_bucket(garage) -> Repository:
    return Repository(address=garage.address, path="cluster", password="secret", credentials=garage.credentials)


async def test_an_interrupted_creation_in_a_bucket_is_completed(garage, tmp_path, monkeypatch):
    def write_only_keys(bucket, name, data):
        if name == "config":
            raise TargetFailed("the connection was reset")
        return write(bucket, name, data)

    write = BucketRepository.write
    (files := tmp_path / "files").mkdir()
    (files / "table").write_bytes(content := os.urandom(3 << 20))  # enough for the polynomial to split it
    async with open_restic(in_bucket(garage), tmp_path / "work") as restic:
        with monkeypatch.context() as patch, pytest.raises(ResticFailed, match=r"cannot create .* was reset"):
            patch.setattr(BucketRepository, "write", write_only_keys)
            await restic.ensure_repository()
        backup = await restic.back_up(files, volume_uid="u", is_trusted=True)
        assert len(json.loads((await restic._read("key", "list")).text)) == 1
        await restic.check(read_data=True)
        await restic.dump(backup.id, "table", tmp_path / "restored")
    assert (tmp_path / "restored").read_bytes() == content


async def test_a_repository_that_has_lost_its_config_is_not_created_again(garage, tmp_path):
    (files := tmp_path / "files").mkdir()
    async with open_restic(in_bucket(garage), tmp_path / "work") as restic:
        await restic.back_up(files, volume_uid="u", is_trusted=True)
        BucketRepository(Bucket(garage.address, garage.credentials), "cluster").hide("config")
        with pytest.raises(ResticFailed, match="already contains"):
            await restic.ensure_repository()


async def test_the_programs_of_a_backup_never_see_each_others_locks(tmp_path, monkeypatch):
    async def run_restic(*arguments, **options):
        events.append("start")
        await original(*arguments, **options)
        events.append("exit")

    events, original = [], saving.run_restic
    (files := tmp_path / "files").mkdir()
    async with open_restic(Repository(address=tmp_path.as_uri(), path="cluster", password="p"), tmp_path) as restic:
        await restic.ensure_repository()
        monkeypatch.setattr(saving, "run_restic", run_restic)
        await restic.back_up(files, volume_uid="u", is_trusted=True)
    assert events == ["start", "exit"] * 2
