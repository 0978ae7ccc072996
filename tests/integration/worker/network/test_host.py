"""Tests of host commands that cannot start, and of links that vanish while sysctls are being set."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from orchestr8.worker.network import host_routes
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner


async def test_command_that_cannot_start_raises_network_failed() -> None:
    with pytest.raises(NetworkFailed, match="cannot start"):
        await CommandRunner().run("ip", "x" * 10_000_000)


async def test_vanished_links_are_skipped_when_enabling_ipv6_forwarding(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    conf = tmp_path / "ipv6/conf"
    for name, file in (("all", "forwarding"), ("eth0", "accept_ra")):
        (conf / name).mkdir(parents=True)
        (conf / name / file).write_text("1\n")
    (conf / "gone").mkdir()
    monkeypatch.setattr(host_routes, "_SETTINGS", trio.Path(tmp_path))
    await host_routes._enable_ipv6_forwarding()
    assert (conf / "eth0/accept_ra").read_text() == "2"
