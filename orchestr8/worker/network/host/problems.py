"""Find what on the host keeps pods from working, each problem with its remedy. Pure.

checker.py has already repaired what is ours to repair and does no harm. What is reported here is for the host's
operator.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from orchestr8.doctor.host_checks import no_forwarding
from orchestr8.problems import as_message
from orchestr8.worker.network.host import iptables
from orchestr8.worker.network.host.iptables import DROP, Packet

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class HostProblem(msgspec.Struct, frozen=True, order=True):
    """Hold one problem of the host.

    ``name`` is one word for its kind; ``message`` says what is wrong and what to do about it.
    """

    name: str
    message: str


class RequiredPort(msgspec.Struct, frozen=True, kw_only=True):
    """Name a port of this host that other hosts must reach. ``purpose`` says who needs it."""

    protocol: str
    port: int
    purpose: str


class DroppingChain(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a chain of nft that drops unknown packets and was made neither by us nor by iptables.

    ``table`` is the family and name of its table, and ``text`` is that whole table.
    """

    hook: str
    table: str
    chain: str
    text: str


class HostNetworkFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Hold what was found out about the host.

    ``iptables_rules`` holds the output of each iptables command with ``-S``. ``link`` is the link with the node's
    address ``node_ip``. ``peers`` are addresses of other nodes. ``routes`` maps the destinations of others' routes on
    this host to their links. ``addresses`` are further addresses that this host must reach, such as its router.
    ``limits`` holds kernel settings that are too low and could not be raised, each with its value and the value that is
    needed.
    """

    node_ip: str
    link: str = ""
    peers: Sequence[str] = ()
    pod_ranges: Sequence[str] = ()
    service_ranges: Sequence[str] = ()
    required_ports: Sequence[RequiredPort] = ()
    iptables_rules: Mapping[str, str] = {}
    dropping_chains: Sequence[DroppingChain] = ()
    routes: Mapping[str, str] = {}
    addresses: Sequence[str] = ()
    limits: Mapping[str, tuple[int, int]] = {}
    forwards: bool = True


def find_problems(facts: HostNetworkFacts) -> tuple[HostProblem, ...]:
    """Return the problems in a stable order."""
    groups = (_closed_doors(facts), _chains(facts), _overlaps(facts), _kernel(facts))
    return tuple(dict.fromkeys(problem for part in groups for problem in part))


def _closed_doors(facts: HostNetworkFacts) -> Iterator[HostProblem]:
    v6 = ":" in facts.node_ip
    peer = next((each for each in facts.peers if (":" in each) == v6), "")
    for command, text in facts.iptables_rules.items():
        if not peer or command.startswith("ip6") != v6:
            continue
        rules = iptables.parse_rules(text)
        for door in facts.required_ports:
            packet = Packet(
                hook="INPUT", source=peer, destination=facts.node_ip, link_in=facts.link,
                protocol=door.protocol, port=door.port,
            )  # fmt: skip
            if iptables.possible_verdicts(rules, packet) == {DROP}:
                port = f"{door.port}/{door.protocol}"
                ufw = any(chain.startswith("ufw") for chain in rules.chains)
                remedy = (
                    f"ufw allow {port}"
                    if ufw
                    else f"{command} -I INPUT -p {door.protocol} --dport {door.port} -j ACCEPT"
                )
                yield HostProblem(
                    "FirewallClosesPort",
                    as_message(
                        f"the host's firewall drops what other hosts send to port {port} ({door.purpose})", remedy
                    ),
                )


def _chains(facts: HostNetworkFacts) -> Iterator[HostProblem]:
    for each in facts.dropping_chains:
        if '"o8*"' in each.text:
            continue  # the table has a rule for pods
        if "firewalld" in each.table:
            remedy = "firewall-cmd --permanent --zone=trusted --add-interface=o8+ && firewall-cmd --reload"
        else:
            rules = ['iifname "o8*" accept']
            rules += ['oifname "o8*" accept', "ct status dnat accept"] if each.hook == "forward" else []
            insert = f"nft insert rule {each.table} {each.chain}"
            remedy = (
                "; ".join(f"{insert} '{rule}'" for rule in rules) + "  # and the same in the file that it comes from"
            )
        cause = (
            f"the host's firewall drops packets of pods: the chain {each.chain} of the nft table {each.table} does not"
            " know them"
        )
        yield HostProblem("FirewallDropsPods", as_message(cause, remedy))


def _overlaps(facts: HostNetworkFacts) -> Iterator[HostProblem]:
    for kind, key, ranges in (
        ("pods", "cluster_cidr", facts.pod_ranges),
        ("Services", "service_cidr", facts.service_ranges),
    ):
        for cluster_range in map(ipaddress.ip_network, ranges):
            inside = [
                f"the network {text} ({link})" for text, link in facts.routes.items() if _inside(text, cluster_range)
            ]
            addresses = (facts.node_ip, *facts.peers, *facts.addresses)
            inside += [f"the address {ip}" for ip in dict.fromkeys(addresses) if ip and _inside(ip, cluster_range)]
            if inside:
                cause = (
                    f"{', '.join(inside[:3])} of this host's surroundings is in the range of {kind}, {cluster_range},"
                    " and cannot be reached from here"
                )
                remedy = f"give it another one, or make the cluster with another network.{key}"
                yield HostProblem("AddressesOverlap", as_message(cause, remedy))


def _inside(text: str, cluster_range: Network) -> bool:
    network = ipaddress.ip_network(text, strict=False)
    return network.version == cluster_range.version and network.subnet_of(cluster_range)  # type: ignore[arg-type]


def _kernel(facts: HostNetworkFacts) -> Iterator[HostProblem]:
    if not facts.forwards:
        problem = no_forwarding(facts.node_ip)
        yield HostProblem(problem.reason, as_message(problem.cause, problem.remedy))
    for name, (value, needed) in facts.limits.items():
        remedy = f"sysctl -w {name}={needed}  # and in /etc/sysctl.d"
        yield HostProblem("LowLimit", as_message(f"{name} is {value}, too low for a node's pods", remedy))


def collapse_ranges(texts: Iterable[str]) -> tuple[str, ...]:
    """Combine the ranges into as few networks as possible, IPv4 first."""
    networks = [ipaddress.ip_network(text, strict=False) for text in texts]
    return tuple(
        str(each)
        for version in (4, 6)
        for each in ipaddress.collapse_addresses(n for n in networks if n.version == version)  # type: ignore[type-var]
    )
