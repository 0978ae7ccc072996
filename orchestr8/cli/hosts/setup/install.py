"""The `install` command, which installs orchestr8 and its dependencies without starting anything."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

import click

from orchestr8.cli.hosts.local import installation, packages, preflight, units
from orchestr8.cli.output import printing, suggested_commands
from orchestr8.cli.output.failures import CHECK_FAILED, Failure, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.distributions.host import install_command, own_system
from orchestr8.distributions.table import HAPROXY
from orchestr8.upgrade.systemd import unit_of


@click.command(
    epilog="""\b
Examples (as root):
  ./orchestr8 install                # Install the binary, packages, units, completion and man pages
  ./orchestr8 install --role master  # Install only what a master needs (no Podman)

`orchestr8 up`, `master init` and `join` do this automatically when you run them from the binary.
"""
)
@click.option(
    "--role",
    "roles",
    type=click.Choice(units.ROLES),
    multiple=True,
    help="Install only what this role needs, and fail if the host cannot run it; default: both roles, with warnings.",
)
@click.option(
    "--unit-dir",
    type=click.Path(path_type=Path),
    default=units.UNIT_DIR,
    show_default=True,
    help="Directory for the systemd units. With any other directory, only the units are written.",
)
@click.option("--haproxy-only", is_flag=True, hidden=True)  # for orchestr8-install-haproxy.service
@click.option("--git-only", is_flag=True, hidden=True)  # for orchestr8-install-git.service
def install(roles: tuple[str, ...], unit_dir: Path, haproxy_only: bool, git_only: bool) -> None:
    """Install orchestr8, its dependencies and its systemd units."""
    if unit_dir != units.UNIT_DIR:
        for path in units.install_units(unit_dir):
            echo(f"wrote {path}")
        return
    require_root("install")
    if haproxy_only or git_only:
        _install_package("git" if git_only else "haproxy")
        return
    units.require_readable_installation()
    wanted = roles or units.ROLES
    try:
        preflight.require_supported_system(wanted)
    except Failure as failure:
        if roles:
            raise
        printing.print_warnings([f"{failure.message}: {failure.hint}. Only a master's packages are installed"])
        wanted = ("master",)
    packages.install_missing(wanted)
    try:
        preflight.run_preflight_checks(wanted)
    except Failure as failure:
        if roles:
            raise
        printing.print_warnings([f"{failure.message}: {failure.hint} for the role that this host will have"])
    installation.install_binary()
    installation.install_support_files()
    echo(_next_steps(wanted))


def _install_package(name: str) -> None:
    """The unit retries after any failure except CHECK_FAILED, which means that a retry cannot help."""
    system = own_system()
    if (system.is_too_old and name == "haproxy") or not packages.can_install():
        hint = f"install it as {HAPROXY if name == 'haproxy' else '/usr/bin/git'}"
        raise Failure(f"{name} cannot be installed automatically on {system.name}", hint, CHECK_FAILED)
    if not packages.install_packages([system.distribution.renamed.get(name, name)]):
        raise Failure(f"could not install the package {name}", f"find out why with: {install_command(name)}")


def _is_set_up(role: str) -> bool:
    """Return whether the role has state, which `uninstall` keeps."""
    from orchestr8 import config
    from orchestr8.cli.hosts.setup import setup_marker

    directory = config.STATE_DIR / role
    return any((directory / "pki").glob("*")) and not setup_marker.unfinished_command(directory)


def _next_steps(roles: Sequence[str]) -> str:
    if active := units.active_roles():
        restart = suggested_commands.as_root(f"systemctl restart {shlex.join(map(unit_of, active))}")
        return f"Next, restart to use this version:  {restart}"
    program = suggested_commands.as_root(suggested_commands.program())
    if not units.is_systemd_running():
        return f"systemd is not running on this host. Next:  {program} up"
    if kept := [role for role in roles if _is_set_up(role)]:
        enable = suggested_commands.as_root(f"systemctl enable --now {shlex.join(map(unit_of, kept))}")
        return f"This host is already set up. Next:  {enable}"
    worker = " --worker" if "worker" in roles else ""
    return f"Next, unless this host will join an existing cluster:  {program} master init{worker}"
