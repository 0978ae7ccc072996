"""Tests of the output, prompts and safety checks of `orchestr8 master recover`, on a real store."""

from __future__ import annotations

import datetime as dt
import os
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner, Result

from orchestr8.cli.hosts.masters import recover as verb
from orchestr8.cli.main import main
from orchestr8.master.state.lock import exclusive_state
from orchestr8.pki import ca, files
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.recovery import recover
from orchestr8.raft.membership import founding as foundings
from orchestr8.raft.membership.founding import Founding
from orchestr8.raft.membership.members import founding_members
from orchestr8.raft.membership.replaced import REPLACED, Replacement, save_replacement
from orchestr8.store.command import encode_batch
from orchestr8.store.state import State
from tests.simulation.raft.cluster import put
from tests.support.pki.identities import today
from tests.support.ports import free_port

WRITTEN_AT = dt.datetime(2026, 11, 24, 14, 3, 12, tzinfo=dt.UTC)
MEMBERS = {f"m{number}": f"127.0.0.{number}:1" for number in (1, 2, 3)}  # closed ports, because recover probes them


class Host:
    """A stopped master m1, one of three, whose log ends at entry 50 of term 3."""

    def __init__(self, directory: Path) -> None:
        self.data, self.config, self.port = directory / "data", directory / "master.toml", free_port()
        members = "\n".join(f'{name} = "{address}"' for name, address in MEMBERS.items())
        self.config.write_text(
            f'[master]\nname = "m1"\naddress = "127.0.0.1"\nrpc_port = {self.port}\n'
            f'data_dir = "{self.data}"\n[members]\n{members}\n'
        )
        files.save_authority(self.data / "pki", ca.create(today()))
        state = State()
        state.apply(encode_batch([put("kept")]))
        trio.run(self._found, state)
        for file in (self.data / "raft").glob("wal-*"):
            os.utime(file, (WRITTEN_AT.timestamp(), WRITTEN_AT.timestamp()))

    def __call__(self, *words: str, typed: str | None = None) -> Result:
        argv = ["master", "recover", "--config", str(self.config), *words]
        return CliRunner().invoke(main, argv, input=typed, catch_exceptions=False)

    async def _found(self, state: State) -> None:
        async with DirectoryDisk(self.data / "raft") as disk:
            await foundings.prepare(disk, Founding(id="", members=founding_members(MEMBERS), index=50, term=3), state)
            await foundings.complete(disk, "m1")

    def members(self) -> tuple[int, tuple[str, ...], bool]:
        """Return the epoch, the voters, and whether the stored object survived."""

        async def read() -> tuple[int, tuple[str, ...], bool]:
            async with DirectoryDisk(self.data / "raft") as disk:
                recovered = await recover(disk, "m1", founding_members(MEMBERS))
                kept = recovered.state.view().stored("ConfigMap", "default", "kept") is not None
                return recovered.founding.members.epoch, recovered.founding.members.voters, kept

        return trio.run(read)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


BEFORE, AFTER = (0, ("m1", "m2", "m3"), True), (1, ("m1",), True)


def test_recover_explains_the_local_state_possible_loss_and_result(host: Host) -> None:
    output = host("--lost", "m2,m3").stdout
    for line in (
        "This host: master m1, epoch 0; voters: m1, m2, m3",
        "revision 1, log up to entry 50 of term 3",
        "last written 2026-11-24 14:03:12 UTC",
        "May be lost: any write that m2 and m3 acknowledged without this host",
        "m1 becomes the only master, in epoch 1",
        "m1 is now the only voter, in epoch 1",
        "orchestr8 master add NAME ADDRESS",
    ):
        assert line in output
    assert host.members() == AFTER


@pytest.mark.parametrize(("words", "typed"), [(("--lost", "m3, m2"), None), (("--yes",), None), ((), "m2,m3\n")])
def test_lost_masters_come_from_the_flag_the_prompt_or_yes(
    host: Host, words: tuple[str, ...], typed: str | None
) -> None:
    result = host(*words, typed=typed)
    assert result.exit_code == 0, result.output
    assert host.members() == AFTER


def test_previous_state_is_backed_up_first(host: Host) -> None:
    output = host("--yes").stdout
    (backup,) = (host.data / "backups").glob("*.o8b")
    assert f"backup of the previous state: {backup}" in output


@pytest.mark.parametrize(
    ("words", "typed", "code", "reason"),
    [
        (("--lost", "m2"), None, 4, "m1, m3 are a majority of the voters m1, m2, m3"),
        (("--lost", "m2,m9"), None, 3, "there is no other master m9; the other masters are: m2, m3"),
        (("--lost", ""), None, 4, "are a majority"),
        ((), "yes\n", 3, "there is no other master yes"),
    ],
)
def test_invalid_list_of_lost_masters_changes_nothing(
    host: Host, words: tuple[str, ...], typed: str | None, code: int, reason: str
) -> None:
    result = host(*words, typed=typed)
    assert (result.exit_code, reason in result.stderr) == (code, True), result.output
    assert host.members() == BEFORE


def test_recover_is_rejected_while_the_master_is_running(host: Host) -> None:
    with exclusive_state(host.data):
        result = host("--yes")
    assert result.exit_code == 2 and "systemctl stop orchestr8-master" in result.stderr
    assert host.members() == BEFORE


def test_reachable_lost_master_requires_force(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verb, "reachable_masters", lambda addresses: [name for name in addresses if name == "m3"])
    result = host("--yes")
    assert result.exit_code == 4 and "m3 (127.0.0.3:1) is reachable" in result.stderr
    assert host.members() == BEFORE
    assert host("--yes", "--force").exit_code == 0


def test_replaced_master_cannot_recover_until_its_record_is_deleted(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def record() -> None:
        async with DirectoryDisk(host.data / "raft") as disk:
            await save_replacement(disk, Replacement("m2", 1))

    monkeypatch.setattr(verb, "reachable_masters", lambda addresses: [])
    trio.run(record)
    result = host("--yes", "--force")
    assert result.exit_code == 4 and "master m1 was replaced" in result.stderr and "master add m1" in result.stderr
    assert host.members() == BEFORE
    (host.data / "raft" / REPLACED).unlink()
    assert host("--yes").exit_code == 0


def test_host_without_a_log_is_an_error(host: Host) -> None:
    for file in (host.data / "raft").iterdir():
        file.unlink()
    result = host("--yes")
    assert result.exit_code == 2 and "contains no log" in result.stderr


def test_failed_backup_aborts_the_recovery(host: Host) -> None:
    (host.data / "backups").write_text("in the way")
    result = host("--yes")
    assert result.exit_code == 1 and "nothing was changed" in result.stderr
    assert host.members() == BEFORE
