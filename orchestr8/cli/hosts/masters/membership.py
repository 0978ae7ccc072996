"""The `master` subcommands that list and change the membership.

Any master accepts these requests from an administrator. Each change is one Raft log entry and is therefore atomic. A
change that would lose the quorum is rejected.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.hosts.nodes.node_control import remove_master
from orchestr8.cli.options.arguments import ignored_yes_option, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_masters
from orchestr8.cli.output import printing
from orchestr8.cli.output.printing import format_duration
from orchestr8.cli.output.problem_list import print_reported_problems
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster
from orchestr8.util.names import with_port

RPC_PORT = 7443


@click.command(
    "list",
    epilog="""\b
Examples:
  orchestr8 master list  # Works even without a quorum
  orchestr8 master list -o json
""",
)
@output_option
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the masters, their roles and their lag."""
    response = cluster.api.get(MASTERS_PATH)
    if output_format:
        printing.show_object(response, output_format)
        return
    print_masters(response["masters"])
    print_reported_problems(response)


@click.command(
    epilog="""\b
Examples:
  orchestr8 master add m4 10.0.0.4  # Print the join command for the new host
  orchestr8 master add m4 10.0.0.4:7443 --learner
"""
)
@click.argument("name", metavar="NAME")
@click.argument("address", metavar="HOST[:PORT]")
@click.option("--learner", is_flag=True, help="Keep it a learner until you run `orchestr8 master grant-vote`.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the token.")
@with_cluster
def add(cluster: Cluster, name: str, address: str, learner: bool, quiet: bool) -> None:
    """Add a master and print its join command.

    The master starts as a learner and becomes a voter when it has caught up.
    """
    from orchestr8.cli.hosts.setup import token

    response = _post(cluster, "", {"name": name, "address": with_port(address, RPC_PORT), "held": learner})
    join_token, lifetime = token.create_token(cluster, "master", uses=1, ttl=None, name=name)
    if quiet:
        click.echo(join_token.text())
        return
    # Use the leader's address, because the new host must reach it and the leader is known to be up.
    leader_address = next((each["address"] for each in response["masters"] if each["role"] == "leader"), None)
    flag = " --learner" if learner else ""
    echo(
        f"{name} can join now and will vote once it has caught up. Run this command as root on its host; it is valid "
        f"once, for {format_duration(lifetime.total_seconds())}:",
        err=True,
    )
    click.echo(
        f"orchestr8 join {shlex.quote(leader_address or token.rpc_address(cluster))} {shlex.quote(join_token.text())} "
        f"--master --name {shlex.quote(name)} --own-address "
        f"{shlex.quote(with_port(address, RPC_PORT).rpartition(':')[0].strip('[]'))}{flag}"
    )


@click.command(
    epilog="""\b
Examples:
  orchestr8 master remove m3          # Remove m3 and reject its certificate
  orchestr8 master remove m2 --force  # Remove m2 even if the others have no quorum
"""
)
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@click.option("--force", is_flag=True, help="Remove it even if the remaining masters have no quorum.")
@ignored_yes_option
@with_cluster
def remove(cluster: Cluster, name: str, force: bool) -> None:
    """Remove a master.

    A leader transfers its leadership first.
    """
    response = remove_master(cluster, name, force=force)
    echo(f"master {name} removed")
    echo("its host still has the cluster's keys; to delete them, run there: orchestr8 uninstall --purge", err=True)
    _print_result(response)


@click.command(epilog="\b\nExample:\n  orchestr8 master grant-vote m4\n")
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@with_cluster
def grant_vote(cluster: Cluster, name: str) -> None:
    """Make a learner that has caught up a voter."""
    _print_result(_post(cluster, f"{_quoted_name(name)}/promote", {}), f"master {name} is a voter")


@click.command(epilog="\b\nExample:\n  orchestr8 master revoke-vote m3  # m3 keeps replicating but no longer votes\n")
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@click.option("--force", is_flag=True, help="Revoke it even if the remaining voters have no quorum.")
@with_cluster
def revoke_vote(cluster: Cluster, name: str, force: bool) -> None:
    """Make a voter a learner.

    It remains a master and keeps its state and keys. A leader transfers its leadership first.
    """
    _print_result(_post(cluster, f"{_quoted_name(name)}/demote", {"force": force}), f"master {name} is a learner")


@click.command(
    epilog="""\b
Example:
  orchestr8 master move m2 10.9.0.2

You rarely need this: a master that restarts with a new master.address announces the change itself.
"""
)
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@click.argument("address", metavar="HOST[:PORT]")
@with_cluster
def move(cluster: Cluster, name: str, address: str) -> None:
    """Change a master's address."""
    where = with_port(address, RPC_PORT)
    _print_result(
        _post(cluster, f"{_quoted_name(name)}/move", {"address": where}), f"master {name} now has the address {where}"
    )


@click.command(
    "transfer-leadership",
    epilog="""\b
Examples:
  orchestr8 master transfer-leadership          # Choose the most up-to-date master
  orchestr8 master transfer-leadership --to m2  # Choose m2, for example before rebooting the leader
""",
)
@click.option("--to", metavar="NAME", default="", help="Name of the new leader.")
@with_cluster
def transfer_leadership(cluster: Cluster, to: str) -> None:
    """Transfer the leadership to another master."""
    response = _post(cluster, "transfer-leadership", {"to": to})
    echo(f"{response.get('leader')} is the leader in term {response.get('term')}")


COMMANDS = (list_, add, remove, grant_vote, revoke_vote, move, transfer_leadership)


def print_masters(masters: Any) -> None:
    """Print the table of masters, for `master list` and `status`."""
    printing.TextTable(["Master", "Address", "Role", "Lag", "Last Contact", "Connected", "Version"]).show(
        [
            *(each["name"], each["address"], each["role"], _format_lag(each), _last_contact(each)),
            "yes" if each["connected"] else "no",
            each.get("version") or "-",
        ]
        for each in masters
    )


def _format_lag(master: Mapping[str, Any]) -> str:
    lag = master.get("lagEntries")
    return "?" if lag is None else {0: "0", 1: "1 entry"}.get(lag, f"{lag} entries")


def _last_contact(master: Mapping[str, Any]) -> str:
    silent = master.get("lastContactSeconds")
    return "?" if silent is None else f"{printing.format_age(silent)} ago" if silent >= 2 else "now"


def _post(cluster: Cluster, what: str, body: dict[str, Any]) -> dict[str, Any]:
    response: dict[str, Any] = cluster.api.request("POST", f"{MASTERS_PATH}/{what}".rstrip("/"), body).json()
    return response


def _quoted_name(name: str) -> str:
    return quote(name, safe="")


def _print_result(response: dict[str, Any], done: str = "") -> None:
    if done:
        echo(done)
    print_reported_problems(response)
