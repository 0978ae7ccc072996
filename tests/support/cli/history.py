"""A helper that runs a command line in a thread and checks its exit code."""

from __future__ import annotations

from functools import partial

import trio
from click.testing import CliRunner

from orchestr8.cli.main import main


async def typed(line, kubeconfig, stdin=None, code=0):
    environment = {"KUBECONFIG": str(kubeconfig), "HOME": str(kubeconfig.parent)}
    result = await trio.to_thread.run_sync(partial(CliRunner().invoke, main, line.split(), stdin, environment))
    assert result.exit_code == code, f"{result.output}{result.exception!r}"
    return result.output
