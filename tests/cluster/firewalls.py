"""Firewalls that owners of hosts have beside us, in the rules that they make."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.cluster.lab import Host

DOCKER = "-P FORWARD DROP"
UFW = (
    "-A INPUT -i lo -j ACCEPT",
    "-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    "-A INPUT -p tcp --dport 22 -j ACCEPT",
    "-P INPUT DROP",
)


@contextmanager
def rules(hosts: Sequence[Host], *lines: str, command: str = "iptables") -> Iterator[None]:
    """Set somebody else's rules on each host, and remove them afterwards, as a restart of that firewall would."""
    for host in hosts:
        for line in lines:
            host.run([command, *line.split()])
    try:
        yield
    finally:
        for host in hosts:
            for line in ("-P INPUT ACCEPT", "-P FORWARD ACCEPT", "-F", "-X"):
                host.run([command, *line.split()])
