"""Put the program and its units in place, and make the host fit for its roles. Every step may be repeated."""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path

import click

from orchestr8.cli import checks, terminal_files
from orchestr8.cli.cluster import reporting_errors
from orchestr8.cli.failures import Failure, needs_root
from orchestr8.cli.host import packages, units
from orchestr8.release import file, keys, tree, versions
from orchestr8.upgrade.systemd import unit_of


def place_program() -> None:
    """Make the file that this program came from the host's version. A virtual environment stays where it is."""
    source = tree.running_file()
    if source is None:
        return
    installed = versions.Versions()
    with reporting_errors(of_api=False):
        version = file.read_manifest(source).version
        if source.parent != installed.folder / version:
            installed.place(file.load(source, keys.trusted_keys()), unpacked=source.parent)
        before = installed.current()
        installed.switch(version)
    if before != version:
        click.echo(f"installed orchestr8 {version} as {installed.command}")


def place_files() -> None:
    """Write what the host's own programs read of this version: completion, manual pages, and systemd's units."""
    with reporting_errors(of_api=False):
        terminal_files.place()
    click.echo("wrote completion for bash, zsh and fish, and manual pages")
    if units.has_systemd():
        for path in units.place_units():
            click.echo(f"wrote {path}")


def will_start(asked: bool | None, *, has_own_places: bool) -> bool:
    """Return whether a verb that sets up a role also starts it. Raises Failure if that is asked for and cannot be.

    Scripts for a virtual environment, or with folders of their own, start the role themselves and in their own way.
    """
    if asked and not units.systemd_runs():
        raise Failure("systemd does not run on this host", "leave out --start, and run: orchestr8 master (or worker)")
    if asked is not None:
        return asked
    return tree.running_tree() is not None and units.systemd_runs() and not has_own_places


def prepare_for(roles: Collection[str], verb: str, name: str, data_dir: Path | None = None) -> None:
    """Install whatever the roles lack. Raises Failure if one of them cannot work here."""
    needs_root(verb)
    units.refuse_unreachable_program()
    packages.install_missing(roles)
    checks.require_fit_host(roles, name=name, data_dir=data_dir)
    if units.active_roles():  # only an upgrade changes the version of a role that runs
        return
    place_program()
    # The units of a virtual environment may be its owner's own.
    if tree.running_tree() is not None or not all((units.UNIT_DIR / unit_of(role)).exists() for role in roles):
        place_files()


def prepare_for_up(name: str, data_dir: Path | None) -> None:
    """Install the file on a host that has no orchestr8 yet, so that the next terminal finds the command."""
    if tree.running_tree() is not None and not os.path.lexists(versions.COMMAND):
        prepare_for(units.ROLES, "up", name, data_dir)
    elif _was_interrupted():
        place_files()


def _was_interrupted() -> bool:
    """Return whether this version is installed, but not yet the units that are written after it."""
    source = tree.running_file()
    if source is None or not units.has_systemd() or (units.UNIT_DIR / unit_of("worker")).exists():
        return False
    return versions.Versions().current() == file.read_manifest(source).version
