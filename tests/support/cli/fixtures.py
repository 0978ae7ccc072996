"""Fixtures for the CLI tests."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from orchestr8.cli.main import main
from orchestr8.pki import certificates
from tests.support.cli import api_server
from tests.support.kubeconfigs import render_kubeconfig


@dataclass
class Cli:
    """A runner of ``orchestr8`` command lines against ``api``."""

    api: api_server.ApiServer
    kubeconfig: Path
    home: Path

    def __call__(self, line: str, stdin: str | None = None) -> Result:
        environment = {"KUBECONFIG": str(self.kubeconfig), "HOME": str(self.home)}
        return CliRunner().invoke(main, line.split(), input=stdin, env=environment)

    def ok(self, line: str, stdin: str | None = None) -> str:
        result = self(line, stdin)
        assert result.exit_code == 0, result.output
        return result.stdout


def write_kubeconfig(path: Path, servers: list[str]) -> Path:
    path.write_text(render_kubeconfig(api_server.AUTHORITY, certificates.admin(), servers, api_server.NOW))
    return path


@pytest.fixture
def api():
    return api_server.ApiServer()


@pytest.fixture
def cli(api, tmp_path):
    with api_server.serving(api) as address:
        yield Cli(api, write_kubeconfig(tmp_path / "config", [address]), tmp_path)
