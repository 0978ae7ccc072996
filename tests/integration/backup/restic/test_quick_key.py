"""The second key file, with real restic and each kind of target."""

from __future__ import annotations

import json
from contextlib import ExitStack

import pytest

from orchestr8.backup.restic import runner
from orchestr8.backup.restic.messages import Repository, Retention
from orchestr8.backup.restic.output import ResticFailed
from orchestr8.backup.restic.runner import open_restic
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
            assert await list_keys(restic) == {"orchestr8": True, "root": False}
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
