"""List and change the masters, for `orchestr8 master list`, `add`, `remove` and the like.

Any master takes these requests, from an administrator. A change is one entry of the Raft log, so it is done whole or
not at all. One that would cost the quorum is refused with the reason.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.hosts import MASTERS_PATH, remove_master
from orchestr8.cli.output import format_duration
from orchestr8.cli.verbs.completion import complete_masters
from orchestr8.names import with_port

RPC_PORT = 7443


@click.command(
    "list",
    epilog="""\b
Examples:
  orchestr8 master list            also without a quorum, from whichever master answers
  orchestr8 master list -o json
""",
)
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the masters with their role and how far they have replicated."""
    answer = cluster.api.get(MASTERS_PATH)
    if output_format:
        output.show_object(answer, output_format)
        return
    print_masters(answer["masters"])
    output.print_warnings(answer.get("warnings") or ())


@click.command(
    epilog="""\b
Examples:
  orchestr8 master add m4 10.0.0.4            prints the line to paste on the new host
  orchestr8 master add m4 10.0.0.4:7443 --learner
"""
)
@click.argument("name", metavar="NAME")
@click.argument("address", metavar="HOST[:PORT]")
@click.option("--learner", is_flag=True, help="Keep it a learner until `orchestr8 master promote`.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the token.")
@with_cluster
def add(cluster: Cluster, name: str, address: str, learner: bool, quiet: bool) -> None:
    """Add a master as a learner. It becomes a voter when it has caught up."""
    from orchestr8.cli.verbs import token

    answer = _post(cluster, "", {"name": name, "address": with_port(address, RPC_PORT), "held": learner})
    join_token, lifetime = token.create_token(cluster, "master", uses=1, ttl=None, name=name)
    if quiet:
        click.echo(join_token.text())
        return
    # The new host must reach the address in this line, and the leader is known to be up.
    leads = next((each["address"] for each in answer["masters"] if each["role"] == "leader"), None)
    flag = " --learner" if learner else ""
    click.echo(
        f"{name} may join now, and votes when it has caught up. Type this line on its host, as root; it is good once,"
        f" for {format_duration(lifetime.total_seconds())}:",
        err=True,
    )
    click.echo(
        f"orchestr8 join {leads or token.rpc_address(cluster)} {join_token.text()} --master --name {name}"
        f" --own-address {with_port(address, RPC_PORT).rpartition(':')[0].strip('[]')}{flag}"
    )


@click.command(
    epilog="""\b
Examples:
  orchestr8 master remove m3           its certificate is refused from then on
  orchestr8 master remove m2 --force   although too few of the others are there just now
"""
)
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@click.option("--force", is_flag=True, help="Remove it even if the other masters have no quorum at the moment.")
@with_cluster
def remove(cluster: Cluster, name: str, force: bool) -> None:
    """Remove a master. A leader hands over first."""
    answer = remove_master(cluster, name, force=force)
    click.echo(f"master {name} removed")
    click.echo("on its host, for good: orchestr8 uninstall --purge    (it holds the cluster's keys)", err=True)
    _print_answer(answer)


@click.command(epilog="\b\nExample:\n  orchestr8 master promote m4\n")
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@with_cluster
def promote(cluster: Cluster, name: str) -> None:
    """Make a learner a voter, once it has caught up."""
    _print_answer(_post(cluster, f"{_quoted_name(name)}/promote", {}), f"master {name} votes")


@click.command(epilog="\b\nExample:\n  orchestr8 master demote m3     it follows, and counts no more\n")
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@click.option("--force", is_flag=True, help="Demote it even if the other voters have no quorum at the moment.")
@with_cluster
def demote(cluster: Cluster, name: str, force: bool) -> None:
    """Make a voter a learner. A leader hands over first."""
    _print_answer(_post(cluster, f"{_quoted_name(name)}/demote", {"force": force}), f"master {name} is a learner")


@click.command(
    epilog="""\b
Example (only when a master cannot say so itself; one that is restarted with another master.address does):
  orchestr8 master move m2 10.9.0.2
"""
)
@click.argument("name", metavar="NAME", shell_complete=complete_masters)
@click.argument("address", metavar="HOST[:PORT]")
@with_cluster
def move(cluster: Cluster, name: str, address: str) -> None:
    """Change the address at which the others reach a master."""
    where = with_port(address, RPC_PORT)
    _print_answer(
        _post(cluster, f"{_quoted_name(name)}/move", {"address": where}), f"master {name} is looked for at {where}"
    )


@click.command(
    "transfer-leadership",
    epilog="""\b
Examples:
  orchestr8 master transfer-leadership            to whichever master has most of the log
  orchestr8 master transfer-leadership --to m2    before m1 is rebooted
""",
)
@click.option("--to", metavar="NAME", default="", help="Name of the new leader.")
@with_cluster
def transfer_leadership(cluster: Cluster, to: str) -> None:
    """Make another master the leader."""
    answer = _post(cluster, "transfer-leadership", {"to": to})
    click.echo(f"{answer.get('leader')} leads in term {answer.get('term')}")


COMMANDS = (list_, add, remove, promote, demote, move, transfer_leadership)


def print_masters(masters: Any) -> None:
    """Print the table of masters, for `master list` and `status`."""
    output.TextTable(["Master", "Address", "Role", "Behind", "Heard", "Seen", "Version"]).show(
        [
            *(each["name"], each["address"], each["role"], _behind(each), _last_contact(each)),
            "yes" if each["connected"] else "no",
            each.get("version") or "-",
        ]
        for each in masters
    )


def _behind(master: Mapping[str, Any]) -> str:
    lag = master.get("lagEntries")
    return "?" if lag is None else {0: "0", 1: "1 entry"}.get(lag, f"{lag} entries")


def _last_contact(master: Mapping[str, Any]) -> str:
    silent = master.get("lastContactSeconds")
    return "?" if silent is None else f"{output.format_age(silent)} ago" if silent >= 2 else "now"


def _post(cluster: Cluster, what: str, body: dict[str, Any]) -> dict[str, Any]:
    answer: dict[str, Any] = cluster.api.request("POST", f"{MASTERS_PATH}/{what}".rstrip("/"), body).json()
    return answer


def _quoted_name(name: str) -> str:
    return quote(name, safe="")


def _print_answer(answer: dict[str, Any], done: str = "") -> None:
    if done:
        click.echo(done)
    output.print_warnings(answer.get("warnings") or ())
