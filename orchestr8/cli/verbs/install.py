"""Put this program in place with all that it needs, for `orchestr8 install`. Nothing is started."""

from __future__ import annotations

from pathlib import Path

import click

from orchestr8.cli import advice, checks, output
from orchestr8.cli.failures import Failure, needs_root
from orchestr8.cli.host import installation, packages, units
from orchestr8.upgrade.systemd import unit_of


@click.command(
    epilog="""\b
Examples (as root):
  ./orchestr8 install                  program, Debian's packages, units, completion and man pages
  ./orchestr8 install --role master    without Podman
`orchestr8 up`, `master init` and `join` do this by themselves when they are run from the file.
"""
)
@click.option(
    "--role",
    "roles",
    type=click.Choice(units.ROLES),
    multiple=True,
    help="Install only what this role needs, and fail if it cannot work here; default: both, and warn.",
)
@click.option(
    "--unit-dir",
    type=click.Path(path_type=Path),
    default=units.UNIT_DIR,
    show_default=True,
    help="With another folder, only the units are written, there.",
)
def install(roles: tuple[str, ...], unit_dir: Path) -> None:
    """Install this program, the packages that it needs, and its systemd units."""
    if unit_dir != units.UNIT_DIR:
        for path in units.place_units(unit_dir):
            click.echo(f"wrote {path}")
        return
    needs_root("install")
    units.refuse_unreachable_program()
    packages.install_missing(roles or units.ROLES)
    try:
        checks.require_fit_host(roles or units.ROLES)
    except Failure as unfit:
        if roles:
            raise
        output.print_warnings([f"{unfit.message}: {unfit.hint}, for the role that it is to have"])
    installation.place_program()
    installation.place_files()
    click.echo(_next_steps())


def _next_steps() -> str:
    if active := units.active_roles():
        restart = advice.as_root(f"systemctl restart {' '.join(map(unit_of, active))}")
        return f"Next, for what runs to take this version:  {restart}"
    program = advice.as_root(advice.program())
    if not units.systemd_runs():
        return f"systemd does not run here. Next:  {program} up"
    return f"Next, unless this host is to join an existing cluster:  {program} master init --worker"
