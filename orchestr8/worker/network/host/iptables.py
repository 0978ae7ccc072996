"""Predicts how the host's iptables rules treat a packet, and generates rules that allow pod traffic. Pure.

This follows flannel and kube-proxy. If other rules (Docker's policy, ufw) would drop pod traffic, our own chain is
inserted first to accept it; otherwise nothing is added. A rule that cannot be interpreted is assumed to allow either
outcome. Rules use the iptables-save(8) notation that ``iptables -S`` prints.
"""

from __future__ import annotations

import ipaddress
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

ACCEPT, DROP, RETURN = "ACCEPT", "DROP", "RETURN"
HOOKS = ("FORWARD", "INPUT")
_CHAIN_PREFIX = "ORCHESTR8-"
_NON_TERMINATING_TARGETS = ("LOG", "NFLOG", "ULOG", "MARK", "CONNMARK", "TRACE", "AUDIT", "TCPMSS", "")
_PROTOCOLS = {"6": "tcp", "17": "udp", "1": "icmp", "58": "ipv6-icmp", "icmpv6": "ipv6-icmp"}


class Packet(msgspec.Struct, frozen=True, kw_only=True):
    """The first packet of a connection. ``translated`` means that it was sent to a Service address."""

    hook: str
    source: str
    destination: str
    link_in: str = ""
    link_out: str = ""
    protocol: str = "tcp"
    port: int = 0
    translated: bool = False


class IptablesRules(msgspec.Struct, frozen=True):
    """The policy of each base chain, and the tokenised rules of each chain."""

    policies: Mapping[str, str]
    chains: Mapping[str, Sequence[Sequence[str]]]


def parse_rules(text: str) -> IptablesRules:
    """Parse the output of ``iptables -S``."""
    policies: dict[str, str] = {}
    chains: dict[str, list[list[str]]] = {}
    for line in text.splitlines():
        match shlex.split(line):
            case ["-P", chain, policy, *_]:
                policies[chain] = policy
                chains.setdefault(chain, [])
            case ["-N", chain]:
                chains.setdefault(chain, [])
            case ["-A", chain, *rule]:
                chains.setdefault(chain, []).append(rule)
    return IptablesRules(policies, chains)


def possible_verdicts(rules: IptablesRules, packet: Packet) -> frozenset[str]:
    """Return ACCEPT, DROP, or both if the outcome depends on something unknown."""
    verdicts = _walk(rules, packet.hook, packet, frozenset())
    policy = ACCEPT if rules.policies.get(packet.hook, ACCEPT) == ACCEPT else DROP
    return frozenset(policy if end == RETURN else end for end in verdicts)


def accept_change(text: str, ours: Mapping[str, Sequence[str]], packets: Iterable[Packet]) -> str:
    """Return the ``iptables-restore --noflush`` input that lets the packets pass, or "" if they already do.

    ``text`` is the output of ``iptables -S``. ``ours`` holds the accept rules for each hook in the same notation.
    """
    rules, all_packets = parse_rules(text), tuple(packets)
    lines: list[str] = []
    for hook in HOOKS:
        name = _CHAIN_PREFIX + hook
        jumps = [rule for rule in rules.chains.get(hook, ()) if name in rule]
        others = [rule for rule in rules.chains.get(hook, ()) if name not in rule]
        without = IptablesRules(rules.policies, {**rules.chains, hook: others})
        hook_packets = [packet for packet in all_packets if packet.hook == hook]
        deletions = [f"-D {hook} {shlex.join(rule)}" for rule in jumps]
        if _all_pass(without, hook_packets):
            if jumps or name in rules.chains:
                lines += [*deletions, f"-F {name}", f"-X {name}"]
            continue
        present = [shlex.join(rule) for rule in rules.chains.get(name, ())]
        if present == list(ours[hook]) and len(jumps) == 1 and _all_pass(rules, hook_packets):
            continue
        lines += [f":{name} - [0:0]", *deletions, *(f"-A {name} {rule}" for rule in ours[hook])]
        lines.append(f"-I {hook} 1 -j {name}")
    return "\n".join(["*filter", *lines, "COMMIT", ""]) if lines else ""


def removal(text: str) -> str:
    """Return the input that removes our rules."""
    return accept_change(text, {}, ())


def _all_pass(rules: IptablesRules, packets: Iterable[Packet]) -> bool:
    return all(possible_verdicts(rules, packet) == {ACCEPT} for packet in packets)


def _walk(rules: IptablesRules, chain: str, packet: Packet, above: frozenset[str]) -> set[str]:
    """Return the possible verdicts for the packet in this chain. RETURN means that it returns to the caller."""
    verdicts: set[str] = set()
    for rule in rules.chains.get(chain, ()):
        matches = _matches(rule, packet)
        if matches is False:
            continue
        target = next((rule[i + 1] for i, word in enumerate(rule) if word in ("-j", "-g")), "")
        if target in _NON_TERMINATING_TARGETS:
            continue
        if target in (ACCEPT, RETURN):
            outcome = {target}
        elif target in (DROP, "REJECT"):
            outcome = {DROP}
        elif target in rules.chains and target not in above:
            outcome = _walk(rules, target, packet, above | {chain})
            if "-g" not in rule and RETURN in outcome:
                outcome.remove(RETURN)
                matches = None  # the packet continues after this rule
        else:
            outcome, matches = {ACCEPT, DROP}, None
        verdicts |= outcome
        if matches:
            return verdicts
    return verdicts | {RETURN}


def _matches(rule: Sequence[str], packet: Packet) -> bool | None:
    """Return whether the rule matches the packet, or None if that cannot be determined."""
    results = list(_conditions(rule, packet))
    return False if False in results else None if None in results else True


def _conditions(rule: Sequence[str], packet: Packet) -> Iterator[bool | None]:
    words, negated = iter(rule), False
    for word in words:
        if word == "!":
            negated = True
            continue
        if word in ("-j", "-g"):
            return  # options of the target follow
        value = next(words, "")
        result = _condition(word, value, packet)
        yield result if result is None or not negated else not result
        negated = False


def _condition(option: str, value: str, packet: Packet) -> bool | None:
    match option:
        case "-m" | "--comment":
            return True
        case "-s" | "-d":
            address = packet.source if option == "-s" else packet.destination
            return ipaddress.ip_address(address) in ipaddress.ip_network(value, strict=False)
        case "-i" | "-o":
            link = packet.link_in if option == "-i" else packet.link_out
            return link.startswith(value[:-1]) if value.endswith("+") else link == value
        case "-p":
            return value in ("all", "0") or _PROTOCOLS.get(value, value) == packet.protocol
        case "--dport" | "--dports":
            return any(_in_range(packet.port, each) for each in value.split(","))
        case "--ctstate" | "--state":
            states = value.split(",")
            return "NEW" in states or (packet.translated and "DNAT" in states)
        case "--dst-type":
            return value == ("LOCAL" if packet.hook == "INPUT" else "UNICAST")
        case _:
            return None


def _in_range(port: int, text: str) -> bool:
    first, _, last = text.partition(":")
    return int(first or 0) <= port <= int(last or first or 65535)
