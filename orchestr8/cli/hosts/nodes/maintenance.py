"""The `cluster maintenance` commands, which edit ``spec.maintenance`` of the ClusterSettings."""

from __future__ import annotations

from typing import Any

import click

from orchestr8.api.cluster.drain import DRAIN_NAMESPACE, DrainRules
from orchestr8.api.operation import operation_command
from orchestr8.cli.hosts.nodes.forecast import select_node_pods
from orchestr8.cli.objects.operations.commands import DRAINS_PATH
from orchestr8.cli.options.arguments import output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import Forbidden
from orchestr8.util.terminal_text import sanitized

_SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"
_MAINTENANCE = "/orchestr8/v1/drains/window"
_REPORT_POLLS, _POLL_SECONDS = 30, 0.5  # a worker of 0.3.0 reports only every ten seconds


@click.group(
    epilog="""\b
Examples:
  orchestr8 cluster maintenance set 'Sun 03:00-05:00' --timezone Europe/Berlin
  orchestr8 cluster maintenance show
  orchestr8 cluster maintenance off
"""
)
def maintenance() -> None:
    """Reboot hosts after updates, in a weekly window."""


@maintenance.command(
    "set",
    epilog="""\b
Examples:
  orchestr8 cluster maintenance set 'Sun 03:00-05:00' --timezone Europe/Berlin
  orchestr8 cluster maintenance set 'Mon-Fri 23:00-01:00'  # Ends on the next day
""",
)
@click.argument("window", nargs=-1, required=True, metavar="WINDOW")
@click.option("--timezone", metavar="ZONE", help="Time zone, such as Europe/Berlin; default: as before, or UTC.")
@click.option(
    "--delete-emptydir-data/--no-delete-emptydir-data",
    default=None,
    help="Also evict pods with emptyDir volumes, whose data will be lost.",
)
@click.option("--force/--no-force", default=None, help="Also evict pods without a controller.")
@with_cluster
def set_(
    cluster: Cluster,
    window: tuple[str, ...],
    timezone: str | None,
    delete_emptydir_data: bool | None,
    force: bool | None,
) -> None:
    """Set the days and times at which hosts may reboot.

    Inside the window, the leader drains, reboots and checks each host that needs a reboot, one at a time. It stops at
    the first failure. The distribution's own tool installs the updates. Options that you omit keep their values.
    """
    from zoneinfo import available_timezones

    from orchestr8.api.cluster.maintenance_settings import parse_window, window_zone

    try:
        text = str(parse_window(" ".join(window), is_new=True))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="WINDOW") from None
    if timezone is not None:
        timezone = {each.lower(): each for each in available_timezones()}.get(timezone.strip().lower(), timezone)
        try:
            window_zone(timezone)
        except ValueError as error:
            raise click.BadParameter(str(error), param_hint="--timezone") from None
    given = {"window": text, "timeZone": timezone, "deleteEmptyDirData": delete_emptydir_data, "force": force}
    _write_settings(cluster, {name: value for name, value in given.items() if value is not None})
    with printing.ProgressLine() as progress:
        for _ in range(_REPORT_POLLS):
            described = cluster.api.get(_MAINTENANCE)
            if not any(each["isReady"] and each["automaticUpdates"] is None for each in described["nodes"]):
                break
            progress.update("checking the hosts' automatic updates")
            cluster.clock.sleep(_POLL_SECONDS)
    _print_window(cluster, described)


@maintenance.command(
    epilog="""\b
Example:
  orchestr8 cluster maintenance show -o json
"""
)
@output_option
@with_cluster
def show(cluster: Cluster, output_format: str | None) -> None:
    """Show the window, and the hosts that need a reboot."""
    described = cluster.api.get(_MAINTENANCE)
    if output_format:
        printing.show_object(described, output_format)
    else:
        _print_window(cluster, described)


@maintenance.command(
    epilog="""\b
Example:
  orchestr8 cluster maintenance off
"""
)
@with_cluster
def off(cluster: Cluster) -> None:
    """Turn the window off.

    A host that is being drained or rebooted is finished first.
    """
    _write_settings(cluster, None)
    _print_window(cluster, cluster.api.get(_MAINTENANCE))


def _write_settings(cluster: Cluster, section: dict[str, Any] | None) -> None:
    cluster.api.request("PATCH", _SETTINGS, {"spec": {"maintenance": section}}, content_type=MERGE)


def _print_window(cluster: Cluster, described: dict[str, Any]) -> None:
    window = f"{described['window']} {described['timeZone']} ({described['state']})" if described["window"] else "off"
    lines = [f"Maintenance window: {window}"]
    lines += [
        f"{each['name']} needs a reboot: {each['rebootReason']}" for each in described["nodes"] if each["rebootReason"]
    ]
    lines += [] if lines[1:] else ["No node reports that it needs a reboot."]
    if others := described["mastersWithoutWorker"]:
        lines.append(
            f"Masters without a worker: {', '.join(others)}. To see whether they need a reboot: orchestr8 status"
        )
    for each in cluster.api.get(DRAINS_PATH)["items"]:
        if each["parameters"].get("reboot") and not each["isFinished"]:
            follow, cancel = (operation_command(verb, each["name"], DRAIN_NAMESPACE) for verb in ("follow", "cancel"))
            lines += ["Hosts are being rebooted.", f"To follow that: {follow}", f"To cancel it: {cancel}"]
    echo(sanitized("\n".join(lines)))
    if described["window"]:
        warnings = [
            *described["warnings"],
            *(text for node in described["nodes"] for text in _node_warnings(cluster, node, described)),
        ]
        printing.print_warnings(map(sanitized, warnings))


def _node_warnings(cluster: Cluster, node: dict[str, Any], described: dict[str, Any]) -> list[str]:
    name, warnings = node["name"], [f"on {node['name']}, {each}" for each in node["updateProblems"]]
    if node["automaticUpdates"] is None:
        warnings.append(f"{name} has not reported on its updates: it is down, or has only just started")
    rules = DrainRules(described["force"], True, described["deleteEmptyDirData"])
    try:
        refusal = select_node_pods(cluster, name, None, rules).refusal
    except Forbidden:
        return warnings
    return [*warnings, f"the window would fail: it {refusal}"] if refusal else warnings
