"""The `doctor` command, which checks hosts for problems and suggests fixes."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

import click
import msgspec

from orchestr8.cli.hosts.monitoring.diagnosis import examine_this_host, roles_here
from orchestr8.cli.options.cluster import print_page_address, with_cluster_opener
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, FAILED, reporting_errors
from orchestr8.cli.output.printing import format_count
from orchestr8.cli.output.problem_list import print_problems
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.doctor.model import CheckResult
from orchestr8.doctor.pairs import listed
from orchestr8.doctor.report import DoctorReport, HostResults, PairResult, doctor_report
from orchestr8.errors import Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.problems import CLUSTER, FAILURE, Problem, by_id, problem_json, shown
from orchestr8.raft.membership.members import INVITED
from orchestr8.util.terminal_text import sanitized

_HOSTS_PER_TABLE = 5
_DETAILED_HOSTS = 10  # a larger cluster gets one row for each check
_NO_MASTER = "NoMasterAnswers"
_NO_CLUSTER = (Orchestr8Error, click.ClickException, OSError)  # a missing kubeconfig, or missing permissions


class _ClusterFacts(msgspec.Struct, frozen=True):
    """The parts of `orchestr8 status` that the check of one host uses. ``masters`` maps names to addresses."""

    problems: Sequence[Problem] = ()
    masters: Mapping[str, str] = {}
    lacking_drbd: Sequence[str] = ()


@click.command(
    epilog="""\b
Examples:
  orchestr8 doctor                # Check this host (as root); works without a cluster
  orchestr8 doctor --role worker  # Check whether this host can be a worker
  orchestr8 doctor --all          # Check all hosts and the network between them
  orchestr8 doctor --all --json

The exit code is 0 if all checks pass, 11 if a host or the cluster is failing, and 1 for any other problem.
"""
)
@click.option("--all", "all_hosts", is_flag=True, help="Check every host and the connections between hosts.")
@click.option(
    "--role",
    "roles",
    type=click.Choice(("master", "worker")),
    multiple=True,
    help="Check only this host's requirements for this role, without contacting a cluster.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the checks and problems as JSON.")
@with_cluster_opener
def doctor(open_cluster: Callable[[], Cluster], all_hosts: bool, roles: tuple[str, ...], as_json: bool) -> None:
    """Check hosts for problems and suggest fixes."""
    if all_hosts and roles:
        raise click.UsageError("--role cannot be combined with --all, which checks each host for its own roles")
    with reporting_errors(), printing.ProgressLine() as progress:
        progress.update("checking")
        if all_hosts:
            report = _check_all_hosts(open_cluster)
        else:
            report = _check_this_host(roles, _ClusterFacts() if roles else _fetch_status(open_cluster))
    if as_json:
        problems = [problem_json(id_, each) for id_, each in by_id(report.problems).items()]
        printing.show_json(msgspec.to_builtins(report) | {"problems": problems})
    else:
        _show(report)
        if not roles and all(each.reason != _NO_MASTER for each in report.problems):
            with contextlib.suppress(*_NO_CLUSTER), contextlib.closing(open_cluster()) as cluster:
                print_page_address(cluster)
    if report.problems:
        raise SystemExit(CHECK_FAILED if any(each.is_cluster_failure for each in report.problems) else FAILED)


def _check_this_host(roles: Sequence[str], facts: _ClusterFacts) -> DoctorReport:
    return doctor_report(*examine_this_host(roles, facts.masters), facts.problems, facts.lacking_drbd)


def _check_all_hosts(open_cluster: Callable[[], Cluster]) -> DoctorReport:
    """Return a master's report. If no master responds, check only this host."""
    with contextlib.closing(open_cluster()) as cluster:
        try:
            return msgspec.convert(cluster.api.request("POST", "/orchestr8/v1/doctor").json(), DoctorReport)
        except (Unavailable, OutcomeUnknown) as error:
            facts = _ClusterFacts([_unreachable_problem(error)])
    return _check_this_host((), facts) if roles_here() else DoctorReport(problems=tuple(facts.problems))


def _fetch_status(open_cluster: Callable[[], Cluster]) -> _ClusterFacts:
    """Return the facts, which are empty if the user has no kubeconfig or lacks permission."""
    try:
        with contextlib.closing(open_cluster()) as cluster:
            status = cluster.api.get("/orchestr8/v1/status")
    except Unavailable as error:
        return _ClusterFacts([_unreachable_problem(error)])
    except _NO_CLUSTER as error:
        echo(sanitized(f"Skipping cluster-wide problems: {getattr(error, 'message', error)}"), err=True)
        return _ClusterFacts()
    masters = {each["name"]: each["address"] for each in status["masters"] if each.get("id") != INVITED}
    return _ClusterFacts(msgspec.convert(status["problems"], list[Problem]), masters, status["nodesLackingDrbd"])


def _unreachable_problem(error: Orchestr8Error) -> Problem:
    cause = f"the cluster is unreachable, so no other host was checked: {error.message}"
    remedy = "orchestr8 doctor  # on each master"
    return Problem(reason=_NO_MASTER, cause=cause, hurts=CLUSTER, remedy=remedy, severity=FAILURE)


# -- printing --------------------------------------------------------------------------------------------------------


def _show(report: DoctorReport) -> None:
    if len(report.hosts) > _DETAILED_HOSTS:
        _show_summary(report.hosts)
    else:
        for first in range(0, len(report.hosts), _HOSTS_PER_TABLE):
            _show_hosts(report.hosts[first : first + _HOSTS_PER_TABLE])
    if report.pairs:
        by_check: dict[str, list[PairResult]] = defaultdict(list)
        for each in report.pairs:
            by_check[each.check].append(each)
        printing.TextTable(["Between hosts", "Passed", "Found"]).show(
            [check, f"{sum(each.passed for each in results)} of {len(results)}", _pair_summary(results)]
            for check, results in by_check.items()
        )
        echo()
    print_problems(shown(report.problems), dt.datetime.now(dt.UTC), err=False)
    failures = sum(each.severity == FAILURE for each in report.problems)
    counts = ((failures, "failure"), (len(report.problems) - failures, "warning"))
    found = " and ".join(format_count(count, noun) for count, noun in counts if count)
    echo(f"Found {found or 'no problems'}.")


def _show_hosts(hosts: Sequence[HostResults]) -> None:
    results = [{check.name: check for check in host.checks} for host in hosts]
    roles = [
        ", ".join(f"{role}: not checked" if role in host.not_checked else role for role in host.roles) for host in hosts
    ]
    names = dict.fromkeys(name for checks in results for name in checks)
    rows = [["role", *roles], *([name, *(_cell(checks.get(name)) for checks in results)] for name in names)]
    printing.TextTable(["CHECK", *(host.name for host in hosts)], as_written=True).show(rows)
    echo()


def _show_summary(hosts: Sequence[HostResults]) -> None:
    passed: dict[str, dict[str, bool]] = defaultdict(dict)
    for host in hosts:
        passed["responding"][host.name] = not host.not_checked
        for check in host.checks:
            passed[check.name][host.name] = not check.problems
    printing.TextTable(["Check", "Passed", "Problems on"]).show(
        [name, f"{sum(results.values())} of {len(results)}", listed([h for h in results if not results[h]]) or "-"]
        for name, results in passed.items()
    )
    echo()


def _cell(check: CheckResult | None) -> str:
    if check is None:
        return "-"
    if not check.problems:
        return check.value
    return f"{'FAIL' if any(each.severity == FAILURE for each in check.problems) else 'WARN'} {check.value}"


def _pair_summary(results: Sequence[PairResult]) -> str:
    failed = [f"{each.source}->{each.target} {each.value}" for each in results if not each.passed]
    return listed(failed or sorted({each.value for each in results}))
