"""Tests of issuing and revoking administrator credentials with `orchestr8 kubeconfig --admin`."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import trio
import yaml
from click.testing import CliRunner, Result

from orchestr8.cli.main import main
from orchestr8.pki import files
from tests.support.apiserver.kubectl import Kubectl, kubectl_for
from tests.support.apiserver.local_api import Api

BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"


async def run(*words: str) -> Result:
    return await trio.to_thread.run_sync(partial(CliRunner().invoke, main, words, env={"HOME": "/nowhere"}))


def settings_of(kubectl: Kubectl, directory: Path, port: int) -> str:
    """Write the configuration file of the master that ``kubectl`` connects to."""
    files.save_authority(directory / "m1" / "pki", kubectl.authority)
    file = directory / "master.toml"
    file.write_text(
        f'[master]\nname = "m1"\naddress = "127.0.0.1"\napi_port = {port}\ndata_dir = "{directory / "m1"}"\n'
    )
    return str(file)


async def test_admin_certificate_is_revoked_individually_and_permanently(tmp_path: Path) -> None:
    api = Api()
    async with kubectl_for(api, tmp_path) as kubectl:
        config = settings_of(kubectl, tmp_path, kubectl.port)

        async def new(name: str, file: str) -> Any:
            result = await run("kubeconfig", "--admin", name, "--config", config, "-o", str(tmp_path / file))
            assert result.exit_code == 0, result.output
            assert f"orchestr8 certificate revoke {name}" in result.stderr
            return yaml.safe_load((tmp_path / file).read_text())

        async def may(file: str) -> bool:
            answer = await kubectl("auth", "can-i", "*", "*", "--kubeconfig", str(tmp_path / file), code=None)
            return answer.stdout.strip() == "yes"

        for name, file in (("jo", "first"), ("jo", "second"), ("ann", "ann")):
            assert (await new(name, file))["users"][0]["name"] == f"{name}@orchestr8"
        assert [await may(file) for file in ("first", "second", "ann")] == [True, True, True]
        await api.request("DELETE", f"{BINDINGS}/orchestr8:admin:jo")
        assert [await may(file) for file in ("first", "second", "ann")] == [False, False, True]
        await new("jo", "third")
        assert [await may(file) for file in ("first", "second", "third")] == [False, False, True]


async def test_admin_kubeconfig_requires_a_running_local_master(tmp_path: Path) -> None:
    async with kubectl_for(Api(), tmp_path) as kubectl:
        config = settings_of(kubectl, tmp_path, 1)
        result = await run("kubeconfig", "--admin", "jo", "--config", config, "-o", str(tmp_path / "jo"))
    assert result.exit_code != 0 and not (tmp_path / "jo").exists()
    assert "this host's master" in result.stderr
