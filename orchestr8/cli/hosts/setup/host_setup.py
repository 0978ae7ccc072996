"""The options and setup steps that `master init` and `join` share."""

from __future__ import annotations

from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

import click

from orchestr8.cli.access.local_master import kubeconfig_document, kubeconfig_hints, local_authorities
from orchestr8.cli.hosts.setup.enrollment import DROP_IN, join_cluster, save_enrollment, settings_toml
from orchestr8.cli.output import printing, suggested_commands
from orchestr8.cli.output.wrapping import echo
from orchestr8.client.access import default_kubeconfig
from orchestr8.errors import ConfigError
from orchestr8.upgrade.systemd import unit_of

if TYPE_CHECKING:
    from orchestr8.config import MasterSettings

start_option = click.option(
    "--start/--no-start",
    default=None,
    help="Install, start with systemd and wait until ready; default: on when run from the binary with the "
    "default directories.",
)
open_ports_option = click.option(
    "--open-ports/--no-open-ports",
    default=None,
    help="Open orchestr8's ports in ufw or firewalld; default: ask on a terminal, and otherwise leave them.",
)


def wants_start(start: bool | None, *, both_roles: bool, has_custom_paths: bool) -> bool:
    """Return whether to start the role. A worker on a master's host needs a token from the running master."""
    from orchestr8.cli.hosts.local import installation

    if both_roles and (start is False or has_custom_paths):
        raise click.UsageError("--worker requires the master to be started by systemd with the default directories")
    return installation.will_start(both_roles or start, has_custom_paths=has_custom_paths)


def start_advice(role: str) -> str:
    """Return the command that starts a role after it has been set up."""
    from orchestr8.cli.hosts.local import units

    enable = suggested_commands.as_root(f"systemctl enable --now {quote(unit_of(role))}")
    if (units.UNIT_DIR / unit_of(role)).exists():
        return enable
    return f"{suggested_commands.as_root(f'{suggested_commands.program()} install')} && {enable}"


def add_worker_to_master(
    name: str, own_address: str | None, public_address: str | None, *, restart: bool = True
) -> None:
    """Join a running master's host as a worker if necessary, and start the worker."""
    from orchestr8 import config
    from orchestr8.cli.hosts.local import access
    from orchestr8.cli.hosts.setup import roles
    from orchestr8.cli.hosts.setup.token import create_token
    from orchestr8.pki import ca, files

    master, directory = config.load_master(), Path(config.load_worker().worker.data_dir) / "pki"
    with access.as_administrator(master) as cluster:
        identity = files.load_identity(directory)
        trusted = ca.split_bundle(cluster.access.ca_pem or b"")
        if identity is None or set(trusted).isdisjoint(ca.split_bundle(identity.ca_pem)):
            token, _ = create_token(cluster, "worker", uses=1, ttl=None, name=name)
            joined = join_cluster(config.own_rpc_address(master), token, name, "", as_master=False, learner=False)
            drop_in, restart = config.CONFIG_DIR / "worker.d" / DROP_IN, True
            save_enrollment(
                joined, directory, drop_in, settings_toml("worker", name, own_address, public_address, joined, None)
            )
    roles.start_worker(config.load_worker(), restart=restart)


def write_own_kubeconfig(settings: MasterSettings, path: Path) -> None:
    """Add the local master's cluster to a kubeconfig. Warn if the file cannot be updated."""
    from orchestr8.cli.hosts.local import sudo_user
    from orchestr8.pki import kubeconfig_file

    document = kubeconfig_document(settings, None, for_this_host=True, running=False)
    lineage = local_authorities(settings).lineage
    try:
        lines = kubeconfig_hints(kubeconfig_file.merge_into_file(path, document, lineage=lineage), default_kubeconfig())
    except ConfigError as error:
        printing.print_warnings([f"{error.message}; write a new one with: orchestr8 kubeconfig -o FILE"])
        lines = []
    for line in (*lines, *sudo_user.share_kubeconfig(document, path, lineage)):
        echo(line)
