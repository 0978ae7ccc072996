"""The options --host and --redirect, which `deploy` and `expose` share."""

from __future__ import annotations

from collections.abc import Sequence

import click

from orchestr8.applications.hosts import HostChange, main_host, opened_hosts
from orchestr8.applications.objects import Document, host_problem, normalize_host, repeated_host
from orchestr8.cli.objects.site import HttpsSite
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster

redirect_option = click.option(
    "--redirect", multiple=True, metavar="HOSTNAME", help="Redirect this host name to the main one."
)


def parse_hosts(hosts: Sequence[str], redirects: Sequence[str]) -> HostChange:
    """A trailing dash removes a name, as it removes a label or a variable in kubectl."""
    served = _checked("--host", [each for each in hosts if not each.endswith("-")])
    removed = _checked("--host", [each.removesuffix("-") for each in hosts if each.endswith("-")])
    redirected = _checked("--redirect", redirects)
    if host := repeated_host(served, redirected, removed):
        raise Failure(f"--host: {host} can be either served, redirected or removed: pass it once", exit_code=2)
    return HostChange(served[0] if served else "", served[1:], redirected, removed)


def checked_sites(cluster: Cluster, ingress: str, live: Document | None, change: HostChange) -> list[HttpsSite]:
    """Return the sites that the change names. Raises an error if one cannot be served."""
    opened = opened_hosts(change, live)
    guards = HttpsSite(cluster, main_host(HostChange(), live)).report().get("restricted", ()) if opened else ()
    sites = [HttpsSite(cluster, host) for host in change.served]
    for site in sites:
        site.check(ingress, guards if site.host in opened else ())
    return sites


def _checked(flag: str, hosts: Sequence[str]) -> tuple[str, ...]:
    for host in hosts:
        if problem := host_problem(host):
            raise Failure(f"{flag}: invalid host {host!r}: it {problem}", exit_code=2)
    return tuple(dict.fromkeys(map(normalize_host, hosts)))
