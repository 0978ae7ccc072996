"""Take this host out of its cluster, for `orchestr8 leave`. The program stays installed, and the host can join anew."""

from __future__ import annotations

import click

from orchestr8.cli.cluster import duration_seconds, reporting_errors
from orchestr8.cli.failures import needs_root


@click.command(
    epilog="""\b
Examples (as root, on the host that leaves):
  orchestr8 leave            its pods move away; it is no worker and no master any more
  orchestr8 leave --force    also with pods that nothing makes again, and with data of claims
To remove orchestr8 from the host as well: orchestr8 uninstall --all
"""
)
@click.option("--force", is_flag=True, help="Give up its bare pods and emptyDir volumes, and the claims that it holds.")
@click.option("--timeout", default="15m", show_default=True, metavar="TIME", help="How long to wait for its pods.")
def leave(force: bool, timeout: str) -> None:
    """Drain this host and take it out of its cluster. Data of claims stays on its disk."""
    seconds = duration_seconds(timeout)
    needs_root("leave")
    with reporting_errors(of_api=False):
        from orchestr8.cli.host import leaving

        master, worker = leaving.own_roles()
        if master is None and worker is None:
            click.echo("this host belongs to no cluster")
            return
        leaving.leave(master, worker, force=force, seconds=seconds)
    click.echo("Next:  paste a line for joining, or remove the rest: orchestr8 uninstall --all")
