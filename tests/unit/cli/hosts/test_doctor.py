"""Tests of `orchestr8 doctor`'s output and exit codes with healthy or unreachable masters, or no permission."""

import json

import msgspec
import pytest

from orchestr8.cli.hosts.monitoring import doctor
from orchestr8.doctor.host_checks import no_forwarding, slow_disk
from orchestr8.doctor.model import CheckResult, Examination
from orchestr8.doctor.report import HostAnswer, doctor_report
from tests.support import ports
from tests.support.cli import api_server
from tests.support.cli.fixtures import write_kubeconfig
from tests.support.cli.statuses import status_response

DOCTOR, STATUS = ("POST", "/orchestr8/v1/doctor"), ("GET", "/orchestr8/v1/status")
SLOW, OFF = slow_disk("w1", 0.2), no_forwarding("w1")


def answer(name, *problems):
    return HostAnswer(role="node", name=name, found=Examination(checks=(CheckResult("probe", "seen", problems),)))


def as_json(value):
    return json.loads(msgspec.json.encode(value))


@pytest.fixture(autouse=True)
def on_a_worker(monkeypatch):
    """Prevent the command from inspecting the machine that runs the tests."""
    monkeypatch.setattr(doctor, "examine_this_host", lambda roles, masters: ([answer("here")], []))
    monkeypatch.setattr(doctor, "roles_here", lambda: ["worker"])


@pytest.mark.parametrize(
    ("problems", "exit_code", "cell", "last"),
    [
        ((), 0, "seen", "Found no problems."),
        ((SLOW,), 1, "WARN seen", "Found one warning."),
        ((SLOW.as_outage(),), 1, "FAIL seen", "Found one failure."),
        ((SLOW, OFF), 11, "FAIL seen", "Found one failure and one warning."),
    ],
)
def test_exit_code_reflects_the_worst_problem(cli, api, problems, exit_code, cell, last):
    report = doctor_report([answer("w1", *problems), *(answer(f"x{n}") for n in range(6))], (), ())
    api.canned[DOCTOR] = (200, as_json(report))
    result = cli("doctor --all")
    lines = result.stdout.splitlines()
    assert (result.exit_code, lines[-1]) == (exit_code, last)
    assert lines[2].split()[1:][: len(cell.split())] == cell.split()
    assert sum(line.startswith("CHECK") for line in lines) == 2, "seven hosts are too wide for one table"
    assert all(f"{each.severity}: {each.text()}" in lines for each in problems)
    in_json = cli("doctor --all --json")
    named = [
        as_json(each)
        | {"id": each.id, "subject": as_json(each.subject), "summary": each.summary, "details": each.details}
        for each in report.problems
    ]
    assert (in_json.exit_code, json.loads(in_json.stdout)) == (exit_code, as_json(report) | {"problems": named})


def test_doctor_and_status_describe_a_problem_identically(cli, api):
    api.canned[STATUS] = (200, status_response([SLOW.text()], problems=as_json([SLOW])))
    (line,) = cli("status").stderr.splitlines()
    assert line in cli("doctor").stdout.splitlines()


def test_checking_all_hosts_requires_permission(cli, api):
    api.canned[DOCTOR] = (403, api_server.status(403, "Forbidden", "jo may not"))
    assert cli("doctor --all").exit_code == 5


@pytest.mark.parametrize("line", ["doctor", "doctor --all"])
def test_without_any_master_this_host_is_still_checked(cli, line):
    write_kubeconfig(cli.kubeconfig, [f"https://127.0.0.1:{ports.free_port()}"])
    result = cli(line)
    assert result.exit_code == 11
    assert "failure: the cluster is unreachable" in result.stdout and "seen" in result.stdout


def test_host_without_a_cluster_gets_only_local_checks(cli):
    cli.kubeconfig.unlink()
    result = cli("doctor --json")
    assert (result.exit_code, json.loads(result.stdout)["hosts"][0]["name"]) == (0, "here")


def test_fifty_hosts_with_the_same_problem_fit_on_one_screen(cli, api):
    problems = [msgspec.structs.replace(SLOW, hurts=f"node w{number}") for number in range(47)]
    answers = [*(answer(each.subject.name, each) for each in problems), *(answer(f"m{number}") for number in range(3))]
    api.canned[DOCTOR] = (200, as_json(doctor_report(answers, (), ())))
    text = cli("doctor --all").stdout
    assert all(each in text for each in ("50 of 50", "3 of 50", "42 more problems like these", "Found 47 warnings."))
    assert len(text.splitlines()) < 24


def test_status_of_a_large_cluster_lists_only_the_nodes_that_need_attention(cli, api):
    nodes = [
        {"name": f"w{number}", "ready": number != 7, "schedulable": number != 9, "podCIDR": "", "version": ""}
        for number in range(47)
    ]
    api.canned[STATUS] = (200, status_response(nodes=nodes))
    text = cli("status").stdout
    assert [line.split()[0] for line in text.splitlines() if line.startswith("w")] == ["w7", "w9"]
    assert "Nodes: 46 of 47 Ready" in text
