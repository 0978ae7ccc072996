"""The `leave` command. orchestr8 stays installed, so the host can join a cluster again."""

from __future__ import annotations

import click

from orchestr8.cli.output.failures import reporting_errors, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import duration_seconds


@click.command(
    epilog="""\b
Examples (as root, on the host that is leaving):
  orchestr8 leave          # Drain this host and remove it from the cluster
  orchestr8 leave --force  # Leave even if unmanaged pods or volume data would be lost

To also remove orchestr8 from the host, run `orchestr8 uninstall --all`.
"""
)
@click.option("--force", is_flag=True, help="Abandon unmanaged pods, emptyDir volumes and local volume claims.")
@click.option("--timeout", default="15m", show_default=True, metavar="TIME", help="How long to wait for the drain.")
def leave(force: bool, timeout: str) -> None:
    """Drain this host and remove it from its cluster.

    Volume data stays on the host's disk.
    """
    seconds = duration_seconds(timeout)
    require_root("leave")
    with reporting_errors(api_hints=False):
        from orchestr8.cli.hosts.firewall.ports import close_ports
        from orchestr8.cli.hosts.setup import leaving

        master, worker = leaving.own_roles()
        if master is None and worker is None:
            echo("this host is not part of a cluster")
            return
        if worker is not None:
            leaving.announce_own_data(worker, "stays on this host, out of the cluster's reach once the host has left")
        leaving.leave(master, worker, force=force, seconds=seconds)
        close_ports()
    echo("Next:  join another cluster, or remove orchestr8: orchestr8 uninstall --all")
