"""Tests of the systemd commands that a worker runs for a master. tests/install/ uses the real systemd."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from orchestr8.config import WorkerSection
from orchestr8.errors import Conflict
from orchestr8.worker.host_control import host_control_service


async def commands(**params):
    ran = []

    async def run(command, stdin):
        ran.append((" ".join(command), stdin))

    class Stream:
        async def send(self, value):
            assert value == {}

    handler = host_control_service(WorkerSection(name="w1"), run).streams["host.control"]
    await handler(None, params, Stream())
    return ran


async def test_a_repeated_request_does_not_reboot_twice():
    now = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    assert await commands(action="reboot", boot_id=now) == [("systemctl reboot", "")]
    assert await commands(action="reboot", boot_id="the boot before") == []


async def test_token_is_passed_on_stdin_and_address_is_validated():
    ((command, stdin),) = await commands(action="start-master", address="[fd00::1]:7443", token="o8.secret")
    assert (stdin, "secret" in command) == ("o8.secret", False)
    with pytest.raises(msgspec.ValidationError):
        await commands(action="start-master", address="${HOME}:7443", token="")


async def test_the_state_of_a_member_is_not_deleted(monkeypatch, tmp_path):
    monkeypatch.setenv("ORCHESTR8_MASTER_NAME", "m1")
    monkeypatch.setenv("ORCHESTR8_MASTER_DATA_DIR", str(tmp_path / "state"))
    (tmp_path / "state").mkdir()
    with pytest.raises(Conflict, match="still a member"):
        await commands(action="stop-master", members=["m1", "m2"])
    assert (tmp_path / "state").exists()
    assert await commands(action="stop-master", members=["m2"])
    assert not (tmp_path / "state").exists()
