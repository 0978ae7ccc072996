"""The iptables rules of third-party firewalls that commonly run on hosts."""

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
    """Add third-party rules on each host, and flush them afterwards, as a restart of that firewall would."""
    for host in hosts:
        for line in lines:
            host.run([command, *line.split()])
    try:
        yield
    finally:
        for host in hosts:
            for line in ("-P INPUT ACCEPT", "-P FORWARD ACCEPT", "-F", "-X"):
                host.run([command, *line.split()])
