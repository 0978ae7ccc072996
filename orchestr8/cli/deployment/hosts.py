"""The options --host and --redirect, which `deploy` and `expose` share."""

from __future__ import annotations

from collections.abc import Sequence

import click

from orchestr8.cli.failures import Failure
from orchestr8.manifests.application import host_problem, normalize_host, repeated_host
from orchestr8.manifests.application_hosts import HostChange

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


def _checked(flag: str, hosts: Sequence[str]) -> tuple[str, ...]:
    for host in hosts:
        if problem := host_problem(host):
            raise Failure(f"{flag}: invalid host {host!r}: it {problem}", exit_code=2)
    return tuple(dict.fromkeys(map(normalize_host, hosts)))
