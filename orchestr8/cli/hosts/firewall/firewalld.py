"""Our services, zone and policies in firewalld. The functions raise Failure and OSError.

firewalld rejects forwarded traffic in a table of its own, which the worker cannot override. The links of pods and
tunnels therefore get a zone, and two policies forward to and from it. On the host itself, pods reach only the cluster's
ports. Sources: firewalld.service(5), firewalld.zone(5), firewalld.policy(5).
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from orchestr8.cli.hosts.firewall.services import NAMES, WORKER, FirewallService
from orchestr8.cli.hosts.local.units import call
from orchestr8.doctor.firewall import FIREWALLD, active_firewall
from orchestr8.util.atomic_files import replace_file

DIRECTORY = Path("/etc/firewalld")
_ZONE = "orchestr8"
_ZONE_FILE = f"zones/{_ZONE}.xml"
# firewalld allows 18 characters in the name of a policy.
_POLICIES = {"policies/orchestr8-out.xml": (_ZONE, "ANY"), "policies/orchestr8-in.xml": ("ANY", _ZONE)}


def opened() -> set[str]:
    """Return the services that a zone of the host allows."""
    return {name for _, name in _uses()}


def add(services: Sequence[FirewallService], links: Mapping[str, str]) -> None:
    """Allow each service in the zone of its link. ``links`` has the link for each service's name."""
    for name, text in files(services, opened()).items():
        (DIRECTORY / name).parent.mkdir(mode=0o750, exist_ok=True)
        replace_file(DIRECTORY / name, text.encode())
    call("firewall-cmd", "--reload")
    active, default = call("firewall-cmd", "--get-active-zones"), call("firewall-cmd", "--get-default-zone").strip()
    options: dict[str, list[str]] = {}
    for service in services:
        options.setdefault(zone_of(links[service.name], active) or default, []).append(f"--add-service={service.name}")
    for zone, additions in options.items():
        call("firewall-cmd", f"--zone={zone}", *additions)
        call("firewall-cmd", "--permanent", f"--zone={zone}", *additions)


def remove() -> list[str]:
    """Remove our services from all zones, delete our files, and return the services' names."""
    present = [name for name in NAMES if (DIRECTORY / _service_file(name)).exists()]
    if not present:
        return []
    is_running = active_firewall() == FIREWALLD
    for zone, name in _uses():  # firewalld does not start while a zone names a service that is missing
        if is_running:
            call("firewall-cmd", "--permanent", f"--zone={zone}", f"--remove-service={name}")
        elif shutil.which("firewall-offline-cmd"):
            call("firewall-offline-cmd", f"--zone={zone}", f"--remove-service-from-zone={name}")
        else:
            return []
    for name in (*_POLICIES, _ZONE_FILE, *map(_service_file, present)):
        (DIRECTORY / name).unlink(missing_ok=True)
    if is_running:
        call("firewall-cmd", "--reload")
    return present


def files(services: Sequence[FirewallService], already_open: set[str]) -> dict[str, str]:
    """Return the contents of our files by relative path, each after the files that it refers to."""
    from orchestr8.api.storage.replication import COPIES_PER_NODE, FIRST_PORT
    from orchestr8.worker.network.pod_links import GATEWAY

    result = {}
    for service in services:
        ports = [f'<port port="{port}" protocol="{protocol}"/>' for port, protocol in service.ports]
        result[_service_file(service.name)] = _xml("service", f"<description>{service.purpose}</description>", *ports)
    names = sorted({*already_open, *(each.name for each in services)})
    if WORKER not in names:
        return result
    result[_ZONE_FILE] = _xml(
        "zone",
        "<description>Links of orchestr8's pods and tunnels</description>",
        '<interface name="o8+"/>',
        *(f'<service name="{name}"/>' for name in names),
        # The worker's own rules close the ports of replicated volumes to pods.
        f'<port port="{FIRST_PORT}-{FIRST_PORT + COPIES_PER_NODE - 1}" protocol="tcp"/>',
        f'<rule family="ipv4"><destination address="{GATEWAY}"/><service name="dns"/><accept/></rule>',
        "<forward/>",
    )
    for name, (source, target) in _POLICIES.items():
        zones = (f'<ingress-zone name="{source}"/>', f'<egress-zone name="{target}"/>')
        result[name] = _xml('policy target="ACCEPT"', *zones)
    return result


def zone_of(link: str, active_zones: str) -> str:
    """Return the zone that has the link in the output of ``--get-active-zones``, or ""."""
    zone = ""
    for line in active_zones.splitlines():
        first, *others = line.split() or [""]
        if not line.startswith(" "):
            zone = first
        elif first == "interfaces:" and link in others:
            return zone
    return ""


def _uses() -> list[tuple[str, str]]:
    """Return each zone of the host with each of our services that it allows."""
    zones = {path.stem: path.read_text(errors="replace") for path in sorted(DIRECTORY.glob("zones/*.xml"))}
    return [
        (zone, name)
        for zone, text in zones.items()
        for name in NAMES
        if zone != _ZONE and f'<service name="{name}"/>' in text
    ]


def _service_file(name: str) -> str:
    return f"services/{name}.xml"


def _xml(tag: str, *lines: str) -> str:
    body = "".join(f"  {line}\n" for line in lines)
    return f'<?xml version="1.0" encoding="utf-8"?>\n<{tag}>\n{body}</{tag.split()[0]}>\n'
