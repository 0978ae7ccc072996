"""Opening and closing of this host's ports. The firewall is never changed without the administrator's consent."""

from __future__ import annotations

import socket
import sys
from collections.abc import Collection, Sequence

import click
import trio

from orchestr8 import config
from orchestr8.cli.hosts.firewall import firewalld, ufw
from orchestr8.cli.hosts.firewall.services import INGRESS, INGRESS_PORTS, FirewallService, needed_services
from orchestr8.cli.output import printing, suggested_commands
from orchestr8.cli.output.failures import file_failure, require_root
from orchestr8.cli.output.wrapping import echo
from orchestr8.doctor.firewall import OPEN_PORTS, UFW, active_firewall, is_firewalld_down


def offer_to_open(roles: Collection[str], address: str, *, consent: bool | None, starts: bool = True) -> bool:
    """Open the roles' ports in ufw or firewalld, and return whether any was opened. Raises Failure.

    ``address`` is where other hosts reach this one, or "". If ``consent`` is None and the command ``starts`` the roles,
    ask on a terminal and warn elsewhere.
    """
    if not (consent or (consent is None and starts)):
        return False
    if is_firewalld_down():
        cause = "firewalld is enabled but not running, so it was not changed and may block orchestr8 when it starts"
        start = suggested_commands.as_root("systemctl start firewalld")
        printing.print_warnings([f"{cause}. Next: {start} && {_open_command(roles)}"])
    if not (firewall := active_firewall()):
        return False
    require_root("network open-ports")
    try:
        services = _closed_services(firewall, roles)
        if not services or not (consent or _ask(firewall, services, roles)):
            return False
        _open(firewall, services, address)
    except OSError as error:
        raise file_failure(error) from error
    return True


def firewall_without_ingress() -> str:
    """Return the active firewall if it lacks our rule for ports 80 and 443, and otherwise ""."""
    firewall = active_firewall()
    return firewall if firewall and INGRESS not in (ufw if firewall == UFW else firewalld).opened() else ""


def open_ingress(firewall: str) -> None:
    """Open ports 80 and 443, to which the user has agreed. Raises Failure and OSError."""
    _open(firewall, [each for each in needed_services(None, config.WorkerSection(), ()) if each.name == INGRESS], "")


def _open(firewall: str, services: Sequence[FirewallService], address: str) -> None:
    if firewall == UFW:
        ufw.add(services)
    else:
        firewalld.add(services, trio.run(_links, services, address))
    for service in services:
        echo(f"opened in {firewall} as {service.name}: {service}")


def close_ports() -> None:
    """Remove everything that ``offer_to_open`` added, even if the firewall is now off. Raises Failure."""
    try:
        removed = {"ufw": ufw.remove(), "firewalld": firewalld.remove()}
    except OSError as error:
        raise file_failure(error) from error
    for firewall, names in removed.items():
        if names:
            echo(f"removed from {firewall}: {', '.join(names)}")


def _closed_services(firewall: str, roles: Collection[str]) -> list[FirewallService]:
    master = config.load_master().master if "master" in roles else None
    worker = config.load_worker().worker if "worker" in roles else None
    opened = ufw.opened() if firewall == UFW else firewalld.opened()
    in_use = [port for port in INGRESS_PORTS if _is_in_use(port)]
    return [each for each in needed_services(master, worker, in_use) if each.name not in opened]


def _ask(firewall: str, services: Sequence[FirewallService], roles: Collection[str]) -> bool:
    if sys.stdin.isatty():
        echo(f"{firewall} is active on this host, and orchestr8 needs these ports:", err=True)
        for service in services:
            echo(f"  {service}", err=True)
        if firewall != UFW:
            echo("firewalld will also forward pod traffic. It is reloaded, which drops runtime-only rules.", err=True)
        if click.confirm("Open them to all addresses?", err=True):
            return True
    command = _open_command(roles)
    ports = ", ".join(f"{port}/{protocol}" for each in services for port, protocol in each.ports)
    printing.print_warnings([f"{firewall} is active and was not changed, so it may block {ports}. Next: {command}"])
    return False


def _open_command(roles: Collection[str]) -> str:
    return suggested_commands.as_root(" ".join([OPEN_PORTS, *(f"--role {role}" for role in roles)]))


def _is_in_use(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("", port))
        except OSError:
            return True
    return False


async def _links(services: Sequence[FirewallService], address: str) -> dict[str, str]:
    """Return the link on which each service's clients arrive: Ingress is public, but the cluster may be private."""
    from orchestr8.worker.network import host_address
    from orchestr8.worker.network.commands import CommandRunner

    links = await host_address.list_links(CommandRunner())
    public = await host_address.initial_node_ip("", host_address.TEST_NET_IP)
    outer = host_address.link_with_address(public, links) or {}
    inner = host_address.link_with_address(address, links) or outer
    return {each.name: str((outer if each.name == INGRESS else inner).get("ifname", "")) for each in services}
