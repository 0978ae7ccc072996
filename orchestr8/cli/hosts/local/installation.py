"""Installation of the binary, its units and the packages that its roles need. Every step is idempotent."""

from __future__ import annotations

import os
import sys
from collections.abc import Collection
from pathlib import Path

from orchestr8.cli.hosts.local import packages, preflight, units
from orchestr8.cli.hosts.shell import installed_files
from orchestr8.cli.output.failures import Failure, reporting_errors, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.distributions.host import own_system
from orchestr8.release import file, keys, tree, versions
from orchestr8.upgrade.systemd import unit_of


def install_binary() -> None:
    """Install the running binary as the host's current version. Do nothing in a virtual environment."""
    source = tree.running_file()
    if source is None:
        return
    installed = versions.Versions()
    with reporting_errors(api_hints=False):
        version = file.read_manifest(source).version
        if source.parent != installed.directory / version:
            installed.place(file.load(source, keys.trusted_keys()), unpacked=source.parent)
        before = installed.current()
        installed.switch(version)
        link_for_sudo()
    if before != version:
        echo(f"installed orchestr8 {version} as {installed.command}")


def link_for_sudo() -> None:
    """Make `sudo orchestr8` work on every distribution. Raises OSError."""
    is_found = str(versions.COMMAND.parent) in own_system().distribution.sudo_path.split(":")
    if not is_found and not os.path.lexists(versions.SUDO_COMMAND) and os.access(versions.SUDO_COMMAND.parent, os.W_OK):
        versions.SUDO_COMMAND.symlink_to(versions.COMMAND)


def install_support_files() -> None:
    """Install this version's shell completion, man pages and systemd units."""
    with reporting_errors(api_hints=False):
        installed_files.place()
    echo("wrote completion for bash, zsh and fish, and manual pages")
    if units.has_systemd():
        paths = units.install_units()
        for written in [f"the systemd units in {units.UNIT_DIR}"] if sys.stdout.isatty() else map(str, paths):
            echo(f"wrote {written}")


def will_start(requested: bool | None, *, has_custom_paths: bool) -> bool:
    """Return whether a setup command should also start the role. Raises Failure if --start is impossible.

    By default it does not when run from a virtual environment or with custom directories, because such setups start the
    role in their own way.
    """
    if requested and not units.is_systemd_running():
        raise Failure("systemd is not running on this host", "omit --start, and run: orchestr8 master (or worker)")
    if requested is not None:
        return requested
    return tree.running_tree() is not None and units.is_systemd_running() and not has_custom_paths


def prepare_for(roles: Collection[str], verb: str, name: str, data_dir: Path | None = None) -> None:
    """Install whatever the roles need. Raises Failure if the host cannot run one of them."""
    require_root(verb)
    preflight.require_supported_system(roles, data_dir)
    units.require_readable_installation()
    active = units.active_roles()
    # A worker's host lacks only git, and its promotion has a time limit. The master's unit installs git afterwards.
    packages.install_missing([role for role in roles if role != "master" or "worker" not in active])
    preflight.run_preflight_checks(roles, name=name, data_dir=data_dir)
    if active:  # only an upgrade may change the version of a running role
        return
    install_binary()
    # With a virtual environment, the existing units may have been written by the administrator.
    if tree.running_tree() is not None or not all((units.UNIT_DIR / unit_of(role)).exists() for role in roles):
        install_support_files()


def prepare_for_up(name: str, data_dir: Path | None) -> None:
    """Install the binary if the host has no orchestr8 yet, so that other terminals can find the command."""
    if tree.running_tree() is not None and not os.path.lexists(versions.COMMAND):
        prepare_for(units.ROLES, "up", name, data_dir)
    elif _was_interrupted():
        install_support_files()


def _was_interrupted() -> bool:
    """Return whether an installation of this version stopped before writing the units."""
    source = tree.running_file()
    if source is None or not units.has_systemd() or (units.UNIT_DIR / unit_of("worker")).exists():
        return False
    return versions.Versions().current() == file.read_manifest(source).version
