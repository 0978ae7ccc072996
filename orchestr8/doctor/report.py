"""Combine the responses of all hosts into checks per host and per pair, and one list of problems. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

import msgspec

from orchestr8.doctor import pairs
from orchestr8.doctor.drbd import with_drbd_required
from orchestr8.doctor.firewall import firewall_in
from orchestr8.doctor.model import API, DROPPED, OPEN, CheckResult, Examination, PortOfHost, PortState, problems_of
from orchestr8.problems import Problem, merged

# These problems of the status explain a broken path across NAT better than the general advice about firewalls.
_NAT_REASONS = ("NoRelay", "NatNeedsWireGuard", "PublicNodeUnreachable")


class HostAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """The response of a ``master`` or ``node``.

    ``found`` is None if the host did not respond. ``ahead_seconds`` is its clock offset from the requester, or None if
    not measured.
    """

    role: str
    name: str
    found: Examination | None = None
    ahead_seconds: float | None = None


class HostResults(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The checks of one host for all its ``roles``. ``not_checked`` lists the roles that did not respond."""

    name: str
    roles: tuple[str, ...]
    not_checked: tuple[str, ...] = ()
    checks: tuple[CheckResult, ...] = ()


class PairResult(msgspec.Struct, frozen=True, kw_only=True):
    """One check of the path from one host to another."""

    check: str
    source: str
    target: str
    value: str
    passed: bool


class DoctorReport(msgspec.Struct, frozen=True, kw_only=True):
    """The output of `orchestr8 doctor`. ``problems`` combines those of hosts, pairs and the cluster status."""

    hosts: tuple[HostResults, ...] = ()
    pairs: tuple[PairResult, ...] = ()
    problems: tuple[Problem, ...] = ()


def doctor_report(
    answers: Sequence[HostAnswer],
    ports: Sequence[PortOfHost],
    known: Sequence[Problem],
    lacking_drbd: Collection[str] = (),
) -> DoctorReport:
    """Build the report from the ``ports`` of all members and the problems already ``known`` to the status.

    ``lacking_drbd`` names the nodes that cannot hold the cluster's replicated volumes.
    """
    answers = [_requiring_drbd(each) if each.name in lacking_drbd else each for each in answers]
    ahead = {each.name: each.ahead_seconds for each in answers if each.ahead_seconds is not None}
    skew = pairs.clock_skew(ahead) if ahead else None
    hosts = [_host(name, answers, ahead, skew) for name in dict.fromkeys(each.name for each in answers)]
    found = [*_ports(answers, ports), *_paths(answers, any(each.reason in _NAT_REASONS for each in known))]
    measured = [
        *(problem for host in hosts for problem in problems_of(host.checks)),
        *(each for each in found if isinstance(each, Problem)),
        *(_not_checked(each) for each in answers if each.found is None),
    ]
    return DoctorReport(
        hosts=tuple(hosts),
        pairs=tuple(each for each in found if isinstance(each, PairResult)),
        problems=tuple(merged(measured, [each for each in known if not _was_measured(each, answers, ports)])),
    )


def _requiring_drbd(answer: HostAnswer) -> HostAnswer:
    if answer.role != "node" or answer.found is None:
        return answer
    checks = with_drbd_required(answer.name, answer.found.checks)
    return msgspec.structs.replace(answer, found=msgspec.structs.replace(answer.found, checks=checks))


def _was_measured(problem: Problem, answers: Sequence[HostAnswer], ports: Sequence[PortOfHost]) -> bool:
    """Return whether a problem from the status was just probed again, in which case the new result replaces it."""
    if problem.reason == "ClockSkew":
        return set(problem.hosts) <= {each.name for each in answers if each.ahead_seconds is not None}
    if problem.reason == "LargePacketsLost":
        return any(f"node {each.name}" == problem.hurts and each.found and each.found.overlay for each in answers)
    return problem.reason == "PortClosed" and any(
        f"master {each.host}" == problem.hurts and each.purpose == API for each in ports
    )


def _host(name: str, answers: Sequence[HostAnswer], ahead: dict[str, float], skew: Problem | None) -> HostResults:
    own = [each for each in answers if each.name == name]
    checks: dict[str, CheckResult] = {}
    if name in ahead:
        problems = (skew,) if skew is not None and name in skew.hosts else ()
        checks["clock skew"] = CheckResult("clock skew", f"{abs(pairs.clock_errors(ahead)[name]):.2f} s", problems)
    for check in (check for each in own if each.found is not None for check in each.found.checks):
        first = checks.get(check.name, CheckResult(check.name, check.value))
        value = first.value if first.problems else check.value
        # Override ``hosts``, so that a host cannot get a command of its choice run on another host.
        own_problems = (msgspec.structs.replace(each, hosts=(name,)) for each in check.problems)
        checks[check.name] = CheckResult(check.name, value, tuple(dict.fromkeys((*first.problems, *own_problems))))
    return HostResults(
        name=name,
        roles=tuple(each.role for each in own),
        not_checked=tuple(each.role for each in own if each.found is None),
        checks=tuple(checks.values()),
    )


def _not_checked(answer: HostAnswer) -> Problem:
    hurts = f"{answer.role} {answer.name}"
    cause = f"{hurts} was not checked: it is not responding"
    remedy = f"if {answer.name} is powered on, run there: orchestr8 doctor"
    return Problem(reason="NotChecked", cause=cause, hurts=hurts, remedy=remedy)


def _ports(answers: Sequence[HostAnswer], ports: Sequence[PortOfHost]) -> Iterator[PairResult | Problem]:
    """Evaluate each port of each member.

    For an unresponsive member, a port is a separate problem only if it is dropped while another port responds.
    """
    states: dict[tuple[str, int], dict[str, PortState]] = defaultdict(dict)
    for answer in answers:
        for probed in answer.found.ports if answer.found is not None else ():
            states[probed.address, probed.port][answer.name] = probed.state
    unresponsive = {(each.role, each.name) for each in answers if each.found is None}
    alive = {address for (address, _), seen in states.items() if set(seen.values()) != {DROPPED}}
    for port in ports:
        seen = {source: state for source, state in states[port.address, port.port].items() if source != port.host}
        for source, state in seen.items():
            check = f"tcp {port.port}"
            yield PairResult(check=check, source=source, target=port.host, value=state, passed=state == OPEN)
        for state in sorted(set(seen.values()) - {OPEN}):
            if (port.role, port.host) not in unresponsive or (state == DROPPED and port.address in alive):
                sources = [source for source in seen if seen[source] == state]
                yield pairs.closed_port(port, state, sources, _firewalls(answers).get(port.host, ""))


def _firewalls(answers: Sequence[HostAnswer]) -> dict[str, str]:
    return {each.name: firewall_in(each.found.checks) for each in answers if each.found is not None}


def _paths(answers: Sequence[HostAnswer], is_nat_explained: bool) -> Iterator[PairResult | Problem]:
    """Evaluate the overlay. Unresponsive nodes are skipped, because their hosts may be down."""
    unresponsive = {each.name for each in answers if each.role == "node" and each.found is None}
    surveys = {each.name: each.found.overlay for each in answers if each.found and each.found.overlay}
    cut = []
    for name, survey in surveys.items():
        paths = [each for each in survey.paths if each.node not in unresponsive]
        label = f"overlay, udp {' '.join(map(str, survey.udp_ports))}" if survey.udp_ports else "overlay, routed"
        for path in paths:
            passes, is_full_size = path.passing_bytes > 0, path.passing_bytes == path.packet_bytes
            relay = survey.across_nat.get(path.node)
            check = label if relay is None else f"overlay, relayed by {relay}" if relay else "overlay, across NAT"
            yield PairResult(
                check=check, source=name, target=path.node, value=OPEN if passes else DROPPED, passed=passes
            )
            if passes:
                size = f"{path.passing_bytes}" + ("" if is_full_size else f" of {path.packet_bytes}")
                yield PairResult(check="MTU found", source=name, target=path.node, value=size, passed=is_full_size)
            elif relay is None or not is_nat_explained:
                cut.append((name, path.node))
        if narrow := [each for each in paths if each.is_narrow]:
            yield pairs.large_packets_lost(name, narrow)
    udp_ports = {name: survey.udp_ports for name, survey in surveys.items()}
    yield from pairs.overlay_problems(cut, udp_ports, _firewalls(answers))
