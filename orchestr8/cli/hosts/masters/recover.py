"""The `master recover` command, which rebuilds the cluster from one master after the quorum is lost.

It runs on the surviving master while that master is stopped. It shows what the local copy contains and what may be
lost, asks for confirmation, creates a backup, and then updates the disk atomically. Pods keep running, and workers
reconnect to this master.
"""

from __future__ import annotations

import datetime as dt
import random
from collections.abc import Iterable, Mapping
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

import click

from orchestr8.cli.access.local_master import local_master_settings
from orchestr8.cli.hosts.setup.former_masters import reachable_masters
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure, reporting_errors
from orchestr8.cli.output.wrapping import echo
from orchestr8.errors import ConfigError

if TYPE_CHECKING:
    from orchestr8.config import MasterSettings
    from orchestr8.pki.authorities import Authorities
    from orchestr8.raft.files.disk import Disk
    from orchestr8.raft.membership.lost_quorum import SurvivingCopy
    from orchestr8.raft.membership.members import Members

_CONFLICT = 4


@click.command(
    epilog="""\b
Examples (as root, on the surviving master):
  systemctl stop orchestr8-master
  orchestr8 master recover               # Show this host's state and ask which masters are lost
  orchestr8 master recover --lost m2,m3  # Or name them without a prompt
  systemctl start orchestr8-master

If several masters survive, run this on the one with the highest term, then the highest log entry, and do not
list the other survivors as lost.
"""
)
@click.option(
    "--lost", metavar="NAMES", help="Comma-separated names of the permanently lost masters; skips the prompt."
)
@click.option("-y", "--yes", is_flag=True, help="Treat all other masters as lost, without prompting.")
@click.option("--force", is_flag=True, help="Continue even if a lost master appears to be reachable.")
@click.option("--data-dir", type=click.Path(path_type=Path), help="State directory of this master.")
@click.option("--config", type=click.Path(path_type=Path, exists=True), help="Configuration file of this master.")
def recover(lost: str | None, yes: bool, force: bool, data_dir: Path | None, config: Path | None) -> None:
    """Recover from a permanent loss of the quorum."""
    from orchestr8.master.state.lock import exclusive_state
    from orchestr8.pki import authorities
    from orchestr8.raft.files.journal import last_written
    from orchestr8.raft.membership.lost_quorum import check_lost

    with reporting_errors(api_hints=False):
        settings = local_master_settings(config, data_dir)
        directory = Path(settings.master.data_dir)
        own = authorities.load(directory / "pki")
        if own is None:
            raise ConfigError(f"{directory}/pki has no cluster CA: run this on a master, as root")
        with exclusive_state(directory):
            written_at = last_written(directory / "raft")
            if written_at is None:
                raise ConfigError(f"{directory}/raft contains no log: this host has no copy of the cluster state")
            copy = _read_local_copy(directory, settings)
            others = sorted(copy.members.members.keys() - {copy.me})
            echo("\n".join(describe_recovery(copy, written_at, dt.datetime.now(dt.UTC))))
            lost_names = _names(lost) if lost is not None else others if yes else _prompt_for_names(others)
            check_lost(copy, lost_names)
            if not force:
                _require_unreachable({name: copy.members.addresses[name] for name in lost_names})
            backup = _back_up(settings, own, copy)
            members = _become_only_voter(directory, settings, copy, lost_names)
    echo(f"backup of the previous state: {backup}")
    echo("\n".join(recovery_next_steps(copy.me, members, lost_names)))


# -- messages (pure) ---------------------------------------------------------------------------------------------


def describe_recovery(copy: SurvivingCopy, written_at: dt.datetime, now: dt.datetime) -> list[str]:
    """Return lines that describe the local copy, what may be lost and what will happen."""
    others = sorted(copy.members.members.keys() - {copy.me})
    named = " and ".join(others) or "other masters"
    at = f"{written_at:%Y-%m-%d %H:%M:%S} UTC"
    return [
        f"This host: master {copy.me}, epoch {copy.members.epoch}; voters: {', '.join(copy.members.voters)}",
        f"Its copy:  revision {copy.state.revision}, log up to entry {copy.index} of term {copy.term},"
        f" last written {at} ({printing.format_age((now - written_at).total_seconds())} ago)",
        "",
        f"May be lost: any write that {named} acknowledged without this host, especially after {at}.",
        "Kept:        everything on this host, including writes that were never acknowledged to clients.",
        f"Then:        {copy.me} becomes the only master, in epoch {copy.members.epoch + 1}. Lost masters cannot "
        "rejoin with their old data. Pods keep running.",
    ]


def recovery_next_steps(me: str, members: Members, lost: Iterable[str]) -> list[str]:
    invited = [name for name in members.members if name != me]
    lines = [f"{me} is now the only voter, in epoch {members.epoch}", "", "Run it:  systemctl start orchestr8-master"]
    if invited:
        lines.append(f"Start {', '.join(invited)} as well: they will download the state and then vote.")
    lines.append("Then add masters one at a time until there are three:  orchestr8 master add NAME ADDRESS")
    for name in sorted(lost):
        lines.append(
            f"If {name} comes back: run "
            f"`orchestr8 master add {quote(name)} ADDRESS` and start it; it will download the state."
        )
    return lines


# -- recovery steps ----------------------------------------------------------------------------------------------


def _names(text: str) -> list[str]:
    return sorted(filter(None, (name.strip() for name in text.split(","))))


def _prompt_for_names(others: list[str]) -> list[str]:
    if not others:
        return []
    echo()
    return _names(click.prompt("Enter the names of the permanently lost masters, separated by commas", err=True))


def _read_local_copy(directory: Path, settings: MasterSettings) -> SurvivingCopy:
    import trio

    from orchestr8.raft.files.disk import DirectoryDisk
    from orchestr8.raft.membership.lost_quorum import read_surviving_copy

    async def read() -> SurvivingCopy:
        async with DirectoryDisk(directory / "raft") as disk:
            return await read_surviving_copy(_decrypted(disk, directory), settings.master.name, _addresses(settings))

    return trio.run(read)


def _become_only_voter(directory: Path, settings: MasterSettings, copy: SurvivingCopy, lost: list[str]) -> Members:
    import trio

    from orchestr8.config import own_rpc_address
    from orchestr8.raft.files.disk import DirectoryDisk
    from orchestr8.raft.membership.lost_quorum import continue_as_only_voter

    async def rewrite_membership() -> Members:
        async with DirectoryDisk(directory / "raft") as disk:
            return await continue_as_only_voter(
                _decrypted(disk, directory), copy, own_rpc_address(settings), lost, random.SystemRandom()
            )

    try:
        return trio.run(rewrite_membership)
    except OSError as error:
        raise Failure(
            f"{directory}/raft: {error.strerror or error}: nothing was changed", "free some space and try again"
        ) from error


def _decrypted(disk: Disk, directory: Path) -> Disk:
    """Wrap the disk in the encryption that this master uses."""
    from orchestr8.pki.encryption_keys import EncryptionKeys
    from orchestr8.raft.files.encrypted import EncryptedDisk

    return EncryptedDisk(disk, EncryptionKeys(directory / "pki", random.SystemRandom()))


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
            rng=random.SystemRandom(),
        )
    except OSError as error:
        raise Failure(
            f"{targets.directory}: cannot write a backup ({error.strerror or error}): nothing was changed",
            "free some space and try again",
        ) from error


def _addresses(settings: MasterSettings) -> dict[str, str]:
    from orchestr8.config import own_rpc_address

    return {**settings.members, settings.master.name: own_rpc_address(settings)}


def _require_unreachable(lost: Mapping[str, str]) -> None:
    alive = reachable_masters(lost)
    if alive:
        masters = ", ".join(f"{name} ({lost[name]})" for name in alive)
        raise Failure(
            f"{masters} is reachable, so it is not lost; recovering would split the cluster in two",
            "check that host with: systemctl status orchestr8-master. If it is not that master, add --force",
            _CONFLICT,
        )
