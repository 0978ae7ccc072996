"""Judge what hosts have found out about each other: ports, the overlay, the size of packets, clocks. Pure."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from orchestr8.doctor.host_checks import SET_CLOCK
from orchestr8.doctor.model import DROPPED, PortOfHost, PortState, ProbedPath
from orchestr8.problems import CLUSTER, FAILURE, WARNING, Problem

APART_SECONDS = 5.0
_FAR_APART_SECONDS = 300.0  # tokens of ten minutes are then refused for half of their life
_NAMED = 5


def ahead_seconds(theirs: float, asked: float, answered: float) -> float:
    """Return the least by which another clock is ahead.

    ``theirs`` was read some time between ``asked`` and ``answered`` by this clock.
    """
    return max(theirs - answered, min(theirs - asked, 0.0))


def clock_errors(ahead: Mapping[str, float]) -> dict[str, float]:
    """Return by how many seconds each clock is ahead of most others, given by how many it is ahead of any one."""
    middle = statistics.median(ahead.values())
    return {name: seconds - middle for name, seconds in ahead.items()}


def clock_skew(ahead: Mapping[str, float]) -> Problem | None:
    """Return a problem when clocks differ by more than ``APART_SECONDS``. Of two, nobody knows which is wrong."""
    apart = max(ahead.values()) - min(ahead.values())
    if apart <= APART_SECONDS:
        return None
    wrong = {name: seconds for name, seconds in sorted(clock_errors(ahead).items()) if abs(seconds) > APART_SECONDS / 2}
    told = [f"{name} is {abs(seconds):.0f} s {'ahead' if seconds > 0 else 'behind'}" for name, seconds in wrong.items()]
    return Problem(
        reason="ClockSkew",
        cause=f"the clocks are {apart:.0f} s apart: {listed(told)}",
        hurts=CLUSTER,
        remedy=SET_CLOCK,
        severity=FAILURE if apart > _FAR_APART_SECONDS else WARNING,
        hosts=tuple(wrong),
    )


def closed_port(target: PortOfHost, state: PortState, sources: Sequence[str]) -> Problem:
    """Describe a port that ``sources`` do not reach. The cluster itself needs none of a node's."""
    hurts, tables = f"{target.role} {target.host}", "ip6tables" if ":" in target.address else "iptables"
    accept = f"{tables} -I INPUT -p tcp --dport {target.port} -j ACCEPT"
    if state == DROPPED:
        why = "a firewall drops it, or the host is off"
        remedy = f"{accept}  # with ufw: ufw allow {target.port}/tcp; or open it in the firewall between them"
    else:
        why = "nothing listens there, or a firewall refuses it"
        unit = "orchestr8-master" if target.role == "master" else "orchestr8-worker"
        remedy = f"systemctl start {unit}  # if it runs: {accept}"
    return Problem(
        reason="PortClosed",
        cause=f"{hurts} is not reached at port {target.port}/tcp ({target.purpose}) from {listed(sources)}: {why}",
        hurts=hurts,
        remedy=remedy,
        severity=FAILURE if target.role == "master" else WARNING,
        hosts=(target.host,),
    )


def cut_overlay(cut: Sequence[tuple[str, str]], udp_ports: Mapping[str, Sequence[int]]) -> Iterator[Problem]:
    """Describe the pairs of nodes between which no packet of pods passes, starting with the node that is in most.

    An echo needs both directions, so of a single pair nobody knows which end drops. ``udp_ports``: where each node's
    tunnels end; one that is routed to all others has none.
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
            accept = " && ".join(f"iptables -I INPUT -p udp --dport {port} -j ACCEPT" for port in ports)
            remedy = f"{accept}  # with ufw: ufw allow {ports[0]}/udp; or open it in the firewall between them"
        else:
            why, suspects = "the network between them drops packets with the addresses of pods", ()
            remedy = _set_network('"overlay":"vxlan"')
        yield Problem(
            reason="OverlayCut",
            cause=f"no packet of pods passes between it and {listed(peers)}: {why}",
            hurts=f"node {node}",
            remedy=remedy,
            severity=FAILURE,
            hosts=suspects,
        )


def large_packets_lost(node: str, paths: Sequence[ProbedPath]) -> Problem:
    """Describe the paths from a node on which only packets smaller than those of pods pass."""
    lost = listed(
        [f"{each.node}: packets of {each.packet_bytes} bytes are lost, {each.passing_bytes} pass" for each in paths]
    )
    setting = _set_network(f'"mtu":{min(each.passing_bytes for each in paths)}')
    return Problem(
        reason="LargePacketsLost",
        cause=f"on the way to {lost}",
        hurts=f"node {node}",
        remedy=f"{setting}  # or mend the path",
        severity=FAILURE,
    )


def _set_network(field: str) -> str:
    return f"""orchestr8 patch clustersettings cluster --type merge -p '{{"spec":{{"network":{{{field}}}}}}}'"""


def listed(items: Sequence[str]) -> str:
    more = f" and {len(items) - _NAMED} more" if len(items) > _NAMED else ""
    return ", ".join(items[:_NAMED]) + more
