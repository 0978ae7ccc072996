"""Evaluate the checks between hosts: ports, the overlay, packet sizes and clock skew. Pure."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote

from orchestr8.doctor.firewall import FIREWALLD, UFW, open_command
from orchestr8.doctor.host_checks import SET_CLOCK
from orchestr8.doctor.model import DROPPED, PortOfHost, PortState, ProbedPath
from orchestr8.problems import CLUSTER, FAILURE, WARNING, Problem

MAX_SKEW_SECONDS = 5.0
_FAR_APART_SECONDS = 300.0  # ten-minute tokens are then rejected for half of their lifetime
_MAX_LISTED = 5


def ahead_seconds(theirs: float, asked: float, answered: float) -> float:
    """Return the smallest offset of another clock that is consistent with the measurement.

    ``theirs`` was read at some point between ``asked`` and ``answered`` on the local clock.
    """
    return max(theirs - answered, min(theirs - asked, 0.0))


def clock_errors(ahead: Mapping[str, float]) -> dict[str, float]:
    """Convert clock offsets from an arbitrary reference to offsets from the median, in seconds."""
    middle = statistics.median(ahead.values())
    return {name: seconds - middle for name, seconds in ahead.items()}


def clock_skew(ahead: Mapping[str, float]) -> Problem | None:
    """Return a problem if clocks differ by more than ``MAX_SKEW_SECONDS``. With only two, either may be wrong."""
    apart = max(ahead.values()) - min(ahead.values())
    if apart <= MAX_SKEW_SECONDS:
        return None
    wrong = {
        name: seconds for name, seconds in sorted(clock_errors(ahead).items()) if abs(seconds) > MAX_SKEW_SECONDS / 2
    }
    offsets = [
        f"{name} is {abs(seconds):.0f} s {'ahead' if seconds > 0 else 'behind'}" for name, seconds in wrong.items()
    ]
    return Problem(
        reason="ClockSkew",
        cause=f"the clocks are {apart:.0f} s apart: {listed(offsets)}",
        hurts=CLUSTER,
        remedy=SET_CLOCK,
        severity=FAILURE if apart > _FAR_APART_SECONDS else WARNING,
        hosts=tuple(wrong),
    )


def closed_port(target: PortOfHost, state: PortState, sources: Sequence[str], firewall: str = "") -> Problem:
    """Describe a port that ``sources`` cannot reach. The cluster itself does not need any node's port.

    ``firewall`` is the program that manages the target's firewall, if it is known.
    """
    hurts, tables = f"{target.role} {target.host}", "ip6tables" if ":" in target.address else "iptables"
    accept = open_command(firewall, "tcp", [target.port], iptables=tables)
    if state == DROPPED:
        why = "a firewall drops the traffic, or the host is down"
        remedy = _opening_remedy([firewall], "tcp", [target.port], tables)
    else:
        why = "nothing is listening, or a firewall rejects the traffic"
        unit = "orchestr8-master" if target.role == "master" else "orchestr8-worker"
        remedy = f"systemctl start {quote(unit)}  # if it is already running: {accept}"
    return Problem(
        reason="PortClosed",
        cause=f"{hurts} is not reachable on port {target.port}/tcp ({target.purpose}) from {listed(sources)}: {why}",
        hurts=hurts,
        remedy=remedy,
        severity=FAILURE if target.role == "master" else WARNING,
        hosts=(target.host,),
    )


def overlay_problems(
    cut: Sequence[tuple[str, str]], udp_ports: Mapping[str, Sequence[int]], firewalls: Mapping[str, str]
) -> Iterator[Problem]:
    """Describe the node pairs that pod traffic cannot cross, starting with the node that is in the most pairs.

    An echo needs both directions, so for a single pair it is unknown which end drops the packets. ``udp_ports`` has
    each node's tunnel ports. A node that is routed directly to all others has none.
    """
    left = {frozenset(pair) for pair in cut}
    while left:
        counts = Counter(name for pair in left for name in pair)
        node = max(sorted(counts), key=counts.__getitem__)
        peers = sorted(name for pair in left if node in pair for name in pair if name != node)
        left = {pair for pair in left if node not in pair}
        suspects = (node,) if len(peers) > 1 else (node, *peers)
        ports = sorted({port for name in suspects for port in udp_ports.get(name, ())})
        if ports:
            why = f"a firewall drops port {' and '.join(map(str, ports))}/udp"
            remedy = _opening_remedy([firewalls.get(name, "") for name in suspects], "udp", ports)
        else:
            why, suspects = "the network between them drops packets with pod IP addresses", ()
            remedy = set_network_command('"overlay":"vxlan"')
        yield Problem(
            reason="OverlayCut",
            cause=f"no pod traffic passes between this node and {listed(peers)}: {why}",
            hurts=f"node {node}",
            remedy=remedy,
            severity=FAILURE,
            hosts=suspects,
        )


def _opening_remedy(firewalls: Sequence[str], protocol: str, ports: Sequence[int], iptables: str = "iptables") -> str:
    """Return the command for the hosts' firewall. If that is unknown or differs, a comment has the other commands."""
    first, *others = [each for each in (UFW, FIREWALLD) if each in firewalls] or ["", UFW, FIREWALLD]
    alternatives = "".join(f"with {each}: {open_command(each, protocol, ports)}; " for each in others)
    command = open_command(first, protocol, ports, iptables=iptables)
    return f"{command}  # {alternatives}or open it in the firewall between them"


def large_packets_lost(node: str, paths: Sequence[ProbedPath]) -> Problem:
    """Describe the paths from a node whose MTU is smaller than that of the pod network."""
    lost = listed(
        [f"{each.node}: packets of {each.packet_bytes} bytes are lost, {each.passing_bytes} pass" for each in paths]
    )
    setting = set_network_command(f'"mtu":{min(each.passing_bytes for each in paths)}')
    return Problem(
        reason="LargePacketsLost",
        cause=f"on the path to {lost}",
        hurts=f"node {node}",
        remedy=f"{setting}  # or fix the MTU of the path",
        severity=FAILURE,
    )


def set_network_command(field: str) -> str:
    patch = f'{{"spec":{{"network":{{{field}}}}}}}'
    return f"orchestr8 patch clustersettings cluster --type merge -p {quote(patch)}"


_UNENCRYPTED = set_network_command('"encrypt":"none"')
WIREGUARD_REMEDY = (
    "on the node that lacks it, install wireguard-tools and run `modprobe wireguard`, which takes effect within a "
    f"minute. Or, if you trust the network between the hosts, turn encryption off on a master: {_UNENCRYPTED}"
)


def listed(items: Sequence[str]) -> str:
    more = f" and {len(items) - _MAX_LISTED} more" if len(items) > _MAX_LISTED else ""
    return ", ".join(items[:_MAX_LISTED]) + more
