"""Tests of which env files a later deployment reads without being told to."""

from __future__ import annotations

import json

import pytest

from orchestr8.applications.objects import DeployOptions
from orchestr8.cli.applications.deploy.env_files import with_remembered_env_files


@pytest.mark.parametrize(
    ("path", "is_read"),
    [
        ("{}/shop/.env", True),
        ("{}/private", False),
        ("{}/shop/../private", False),
        ("{}/shop/link", False),
        ("{}/shop/loop", False),
        ("{}/shop/missing", False),
        ("{}/shop/\0\x1b[2J", False),
        (".env", False),
    ],
)
def test_cluster_can_name_only_a_file_in_the_deployed_directory(tmp_path, monkeypatch, capsys, path, is_read):
    (shop := tmp_path / "shop").mkdir()
    monkeypatch.chdir(shop)
    for file in (shop / ".env", tmp_path / "private"):
        file.write_text("A=1\n")
    (shop / "link").symlink_to("../private")
    (shop / "loop").symlink_to("loop")
    deployment = {
        "metadata": {"annotations": {"orchestr8.io/env-files": json.dumps({"paths": [path.format(tmp_path)]})}}
    }
    app = with_remembered_env_files(DeployOptions(name="shop", image="shop"), deployment, shop)
    printed = capsys.readouterr().err
    assert app.env_file == ({"A": "1"} if is_read else None)
    assert ("keep their earlier values" in printed) != is_read and "\x1b" not in printed
    if path.endswith(("missing", "private", ".env")):
        assert ("no longer exists" in " ".join(printed.split())) == path.endswith("missing")
