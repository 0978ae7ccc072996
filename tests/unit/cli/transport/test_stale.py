"""Tests of reads with --stale, and of the errors for writes without a quorum."""

import pytest

from tests.support.cli.api_server import status

PODS = "/api/v1/namespaces/default/pods"
WHY = "/orchestr8/v1/why/default/a"


@pytest.fixture
def old(api):
    api.put(
        f"{PODS}/a",
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "a", "namespace": "default"},
            "spec": {"containers": [{"name": "main"}]},
            "status": {"phase": "Running"},
        },
    )
    api.canned[("GET", WHY)] = (200, {"text": "Bound to w1"})
    api.canned[("GET", f"{PODS}/a/log")] = (200, b"hello\n")
    api.marks = {"Orchestr8-Stale-Seconds": "12.3", "Orchestr8-Answered-By": "m2"}


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("get pods --stale", "Running"),
        ("get pod/a --stale -o yaml", "phase: Running"),
        ("describe pod a --stale", "Name:       a"),
        ("why a --stale", "Bound to w1"),
        ("logs a --stale", "hello"),
    ],
)
@pytest.mark.usefixtures("old")
def test_stale_read_shows_its_age_and_master_once(cli, api, line, shown):
    result = cli(line)
    assert result.exit_code == 0, result.output
    assert shown in result.stdout
    assert result.stderr.splitlines() == ["(stale: 12 s old, answered by m2)"]
    assert all("resourceVersion=0" in target for method, target, _ in api.requests)


@pytest.mark.usefixtures("old")
def test_unknown_age_is_shown_as_unknown(cli, api):
    api.marks["Orchestr8-Stale-Seconds"] = "unknown"
    assert cli("get pods --stale").stderr == "(stale: age unknown, answered by m2)\n"


@pytest.mark.usefixtures("old")
def test_reads_are_linearizable_without_the_flag(cli, api):
    for line in ("get pods", "describe pod a", "why a", "logs a"):
        assert cli(line).stderr == ""
    assert not any("resourceVersion" in target for _, target, _ in api.requests)


def test_write_without_a_quorum_exits_with_6_and_shows_the_fix(cli, api):
    output = "no quorum: m1 hears none of m2, m3; nothing was done; what to do: start them, or orchestr8 master recover"
    api.canned[("DELETE", f"{PODS}/a")] = (503, status(503, "ServiceUnavailable", output))
    result = cli("delete pod a")
    assert result.exit_code == 6
    assert output in result.stderr


def test_write_with_an_unknown_outcome_exits_with_8(cli, api):
    api.canned[("DELETE", f"{PODS}/a")] = (504, status(504, "Timeout", "the deadline passed"))
    assert cli("delete pod a").exit_code == 8
