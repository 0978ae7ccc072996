"""Make this host's copy the whole cluster when most masters are lost for good, for `orchestr8 master recover`.

It runs on the survivor while its master is stopped. It shows what this copy holds and what may be lost, asks, makes a
backup and then changes the disk in one atomic step. Pods run on, and workers find this master again.
"""

from __future__ import annotations

import datetime as dt
import random
import socket
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import reporting_errors
from orchestr8.cli.failures import Failure
from orchestr8.cli.local_master import local_master_settings
from orchestr8.errors import ConfigError

if TYPE_CHECKING:
    from orchestr8.config import MasterSettings
    from orchestr8.pki.authorities import Authorities
    from orchestr8.raft.files.disk import Disk
    from orchestr8.raft.membership.lost_quorum import SurvivingCopy
    from orchestr8.raft.membership.members import Members

_KNOCK_SECONDS = 2.0
_CONFLICT = 4


@click.command(
    epilog="""\b
Examples (as root, on the master that is left):
  systemctl stop orchestr8-master
  orchestr8 master recover                      shows what this host holds, asks, and does it
  orchestr8 master recover --lost m2,m3         without asking
  systemctl start orchestr8-master
With more than one survivor: on the one that shows the higher term, then the higher entry; the others are not lost.
"""
)
@click.option(
    "--lost", metavar="NAMES", help="Names of the masters that are lost for good, separated by commas; asks nothing."
)
@click.option("--yes", is_flag=True, help="Take all other masters as lost, and ask nothing.")
@click.option("--force", is_flag=True, help="Continue although a lost master seems to answer.")
@click.option("--data-dir", type=click.Path(path_type=Path), help="State directory of this master.")
@click.option("--config", type=click.Path(path_type=Path, exists=True), help="Configuration file of this master.")
def recover(lost: str | None, yes: bool, force: bool, data_dir: Path | None, config: Path | None) -> None:
    """Make this host's copy the new cluster, when most masters are lost for good."""
    from orchestr8.master.state_lock import exclusive_state
    from orchestr8.pki import authorities
    from orchestr8.raft.files.journal import last_written
    from orchestr8.raft.membership.lost_quorum import check_lost

    with reporting_errors(of_api=False):
        settings = local_master_settings(config, data_dir)
        folder = Path(settings.master.data_dir)
        own = authorities.load(folder / "pki")
        if own is None:
            raise ConfigError(f"{folder}/pki has no cluster CA: run this on a master, as root")
        with exclusive_state(folder):
            _refuse_running(settings)
            written_at = last_written(folder / "raft")
            if written_at is None:
                raise ConfigError(f"{folder}/raft holds no log: this host has no copy of the cluster's state")
            copy = _read(folder, settings)
            others = sorted(copy.members.members.keys() - {copy.me})
            click.echo("\n".join(statement(copy, written_at, dt.datetime.now(dt.UTC))))
            gone = _names(lost) if lost is not None else others if yes else _ask_for_names(others)
            check_lost(copy, gone)
            if not force:
                _refuse_reachable({name: copy.members.addresses[name] for name in gone})
            backup = _back_up(settings, own, copy)
            members = _found_cluster(folder, settings, copy, gone)
    click.echo(f"backup of what was here: {backup}")
    click.echo("\n".join(what_next(copy.me, members, gone)))


# -- what is said; pure ------------------------------------------------------------------------------------------


def statement(copy: SurvivingCopy, written_at: dt.datetime, now: dt.datetime) -> list[str]:
    """Return lines that say what this copy holds, what may be lost and what will happen."""
    others = sorted(copy.members.members.keys() - {copy.me})
    named = " and ".join(others) or "nobody"
    at = f"{written_at:%Y-%m-%d %H:%M:%S} UTC"
    return [
        f"This host: master {copy.me}, epoch {copy.members.epoch}; voters: {', '.join(copy.members.voters)}",
        f"Its copy:  revision {copy.state.revision}, log up to entry {copy.index} of term {copy.term},"
        f" last written {at} ({output.format_age((now - written_at).total_seconds())} ago)",
        "",
        f"May be lost: every write that {named} acknowledged without this host, above all those after {at}.",
        "Is kept:     everything that this host has, also writes whose clients heard no answer.",
        f"Then:        {copy.me} alone is the cluster, in epoch {copy.members.epoch + 1}. Lost masters are refused with"
        " the data they have, also when they come back. Pods run on.",
    ]


def what_next(me: str, members: Members, lost: Iterable[str]) -> list[str]:
    invited = [name for name in members.members if name != me]
    lines = [f"{me} is the only voter now, in epoch {members.epoch}", "", "Run it:  systemctl start orchestr8-master"]
    if invited:
        lines.append(f"Start {', '.join(invited)} as well: they fetch a fresh copy and vote when they have it.")
    lines.append("Then, until there are three masters again, one after the other:  orchestr8 master add NAME ADDRESS")
    for name in sorted(lost):
        lines.append(
            f"Should {name} come back: orchestr8 master add {name} ADDRESS, start it, and it fetches a fresh copy."
        )
    return lines


# -- what is done ------------------------------------------------------------------------------------------------


def _names(text: str) -> list[str]:
    return sorted(filter(None, (name.strip() for name in text.split(","))))


def _ask_for_names(others: list[str]) -> list[str]:
    if not others:
        return []
    click.echo()
    return _names(click.prompt("Type the names of the masters that are lost for good, separated by commas", err=True))


def _read(folder: Path, settings: MasterSettings) -> SurvivingCopy:
    import trio

    from orchestr8.raft.files.disk import FolderDisk
    from orchestr8.raft.membership.lost_quorum import read_surviving_copy

    async def read() -> SurvivingCopy:
        async with FolderDisk(folder / "raft") as disk:
            return await read_surviving_copy(_decrypted(disk, folder), settings.master.name, _addresses(settings))

    return trio.run(read)


def _found_cluster(folder: Path, settings: MasterSettings, copy: SurvivingCopy, lost: list[str]) -> Members:
    import trio

    from orchestr8.config import own_rpc_address
    from orchestr8.raft.files.disk import FolderDisk
    from orchestr8.raft.membership.lost_quorum import continue_as_only_voter

    async def found_cluster() -> Members:
        async with FolderDisk(folder / "raft") as disk:
            return await continue_as_only_voter(
                _decrypted(disk, folder), copy, own_rpc_address(settings), lost, random.SystemRandom()
            )

    try:
        return trio.run(found_cluster)
    except OSError as error:
        raise Failure(
            f"{folder}/raft: {error.strerror or error}: nothing was changed", "free some space and try again"
        ) from error


def _decrypted(disk: Disk, folder: Path) -> Disk:
    """Return the disk as the master of ``folder`` reads and writes it."""
    from orchestr8.pki.encryption_keys import EncryptionKeys
    from orchestr8.raft.files.encrypted import EncryptedDisk

    return EncryptedDisk(disk, EncryptionKeys(folder / "pki", random.SystemRandom()))


def _back_up(settings: MasterSettings, own: Authorities, copy: SurvivingCopy) -> Path:
    from orchestr8.backup.create import create_backup_of_stopped_master
    from orchestr8.backup.protocols import BackupLocation

    targets = BackupLocation.from_settings(settings)
    try:
        return create_backup_of_stopped_master(
            targets,
            own,
            copy.me,
            copy.state,
            members=copy.members.addresses,
            epoch=copy.members.epoch,
            reason="before recover",
            now=dt.datetime.now(dt.UTC),
            chance=random.SystemRandom(),
        )
    except OSError as error:
        raise Failure(
            f"{targets.folder}: no backup could be written ({error.strerror or error}): nothing was changed",
            "free some space and try again",
        ) from error


def _addresses(settings: MasterSettings) -> dict[str, str]:
    from orchestr8.config import own_rpc_address

    return {**settings.members, settings.master.name: own_rpc_address(settings)}


def _refuse_running(settings: MasterSettings) -> None:
    """Raise Failure if this host's master runs. Its port tells, because masters of older versions hold no lock."""
    if reachable_masters({settings.master.name: f"127.0.0.1:{settings.master.rpc_port}"}):
        raise Failure(
            f"a master runs on this host (port {settings.master.rpc_port})",
            "systemctl stop orchestr8-master",
            _CONFLICT,
        )


def _refuse_reachable(lost: Mapping[str, str]) -> None:
    alive = reachable_masters(lost)
    if alive:
        masters = ", ".join(f"{name} ({lost[name]})" for name in alive)
        raise Failure(
            f"{masters} answers: a master that is alive is not lost; there would be two clusters, each"
            " without the other's writes",
            "look there: systemctl status orchestr8-master. If it is not that master: add --force",
            _CONFLICT,
        )


def reachable_masters(addresses: Mapping[str, str]) -> list[str]:
    """Return the names of the masters whose port accepts a connection."""

    def accepts_connection(address: str) -> bool:
        host, _, port = address.rpartition(":")
        try:
            socket.create_connection((host.strip("[]"), int(port)), timeout=_KNOCK_SECONDS).close()
        except OSError:
            return False
        return True

    with ThreadPoolExecutor(max_workers=8) as pool:
        return [
            name
            for name, is_reachable in zip(addresses, pool.map(accepts_connection, addresses.values()), strict=True)
            if is_reachable
        ]
