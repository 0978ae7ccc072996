"""The --public-address option of `master init` and `join`, and the checks for joining across the internet."""

from __future__ import annotations

from collections.abc import Sequence

import click

from orchestr8.util.addresses import is_private, unicast_address


def _parse(context: click.Context, parameter: click.Parameter, text: str | None) -> str | None:
    if text is None:
        return None
    if address := unicast_address(text):
        return address
    raise click.BadParameter(f"{text!r} is not an IP address that other sites can reach, such as 203.0.113.7")


public_address_option = click.option(
    "--public-address",
    metavar="IP",
    callback=_parse,
    help="IP address at which other sites reach this host, if none of its interfaces has it.",
)


def check_master_is_reachable(source: str, target: str) -> None:
    """Reject a new master whose detected address ``source`` is useless to the master at the IP address ``target``."""
    if is_private(source) and _is_public(target):
        raise click.UsageError(
            f"masters must reach each other, but {target} cannot reach this host's private address {source}: join "
            "as a worker, or specify --public-address (or --own-address, if the private address is reachable)"
        )


def reachable_masters(reported: Sequence[str], used: str, target: str) -> tuple[str, ...]:
    """Return the master addresses for a worker that joined through ``used``, whose host resolves to ``target``.

    If the masters know only their private addresses, the public address that worked for the join comes first.
    """
    are_private = all(is_private(each.rpartition(":")[0].strip("[]")) for each in reported)
    return (used, *reported) if are_private and _is_public(target) else tuple(reported)


def _is_public(address: str) -> bool:
    return bool(unicast_address(address)) and not is_private(address)
