"""Tests of the requests and output of `orchestr8 master list`, `add`, `remove` and related commands."""

import pytest

from orchestr8.pki import join_tokens
from tests.support.cli.api_server import status
from tests.support.cli.statuses import reporting, status_response

PATH = "/orchestr8/v1/masters"


def master(name, role, **more):
    address = f"10.0.0.{name[1:]}:7443"
    return {"name": name, "address": address, "role": role, "connected": True, "lagEntries": 0, **more}


LIST = {
    "leader": "m1",
    "term": 7,
    "masters": [
        master("m1", "leader", lastContactSeconds=0.0),
        master("m2", "voter", lastContactSeconds=90.0, connected=False, lagEntries=120),
        master("m4", "learner", lastContactSeconds=None, lagEntries=None),
    ],
    **reporting(["master m2 is not there"]),
}


@pytest.fixture
def answered(api):
    """Make every membership change succeed."""
    api.canned[("GET", PATH)] = (200, LIST)
    for what in ("", "/m4/promote", "/m4/demote", "/m4/remove", "/m4/move", "/transfer-leadership"):
        api.canned[("POST", PATH + what)] = (200, LIST)


def posted(api):
    return [(target.removeprefix(PATH), body) for method, target, body in api.requests if method == "POST"]


@pytest.mark.usefixtures("answered")
def test_list_shows_role_lag_and_last_contact(cli):
    result = cli("master list")
    assert [line.split() for line in result.stdout.splitlines()] == [
        ["MASTER", "ADDRESS", "ROLE", "LAG", "LAST", "CONTACT", "CONNECTED", "VERSION"],
        ["m1", "10.0.0.1:7443", "leader", "0", "now", "yes", "-"],
        ["m2", "10.0.0.2:7443", "voter", "120", "entries", "90s", "ago", "no", "-"],
        ["m4", "10.0.0.4:7443", "learner", "?", "?", "yes", "-"],
    ]
    assert "master m2 is not there. Next: orchestr8 doctor" in result.stderr


@pytest.mark.parametrize(
    ("line", "path", "body", "output"),
    [
        ("grant-vote m4", "/m4/promote", {}, "master m4 is a voter"),
        ("revoke-vote m4", "/m4/demote", {"force": False}, "master m4 is a learner"),
        ("revoke-vote m4 --force", "/m4/demote", {"force": True}, "master m4 is a learner"),
        ("remove m4", "/m4/remove", {"force": False}, "master m4 removed"),
        ("remove m4 --force", "/m4/remove", {"force": True}, "master m4 removed"),
        ("move m4 10.9.0.4", "/m4/move", {"address": "10.9.0.4:7443"}, "has the address 10.9.0.4:7443"),
        ("move m4 m4.lan:8443", "/m4/move", {"address": "m4.lan:8443"}, "has the address m4.lan:8443"),
        ("transfer-leadership --to m1", "/transfer-leadership", {"to": "m1"}, "m1 is the leader in term 7"),
        ("transfer-leadership", "/transfer-leadership", {"to": ""}, "m1 is the leader in term 7"),
    ],
)
@pytest.mark.usefixtures("answered")
def test_each_change_sends_one_request_and_prints_the_result(cli, api, line, path, body, output):
    assert output in cli.ok(f"master {line}")
    assert posted(api) == [(path, body)]


@pytest.mark.parametrize("flag", ["", " --learner"])
@pytest.mark.usefixtures("answered")
def test_add_prints_a_join_command_with_a_token_for_that_host(cli, api, flag):
    line = cli.ok(f"master add m4 10.0.0.4{flag}").strip()
    first, (_, secret) = posted(api)
    assert first == ("", {"name": "m4", "address": "10.0.0.4:7443", "held": bool(flag)})
    words = line.split()
    assert words[:3] == ["orchestr8", "join", "10.0.0.1:7443"], "where the leader is"
    assert line.endswith(f"--master --name m4 --own-address 10.0.0.4{flag}")
    assert secret["metadata"]["name"] == join_tokens.object_name(join_tokens.parse(words[3]).id)
    assert secret["data"]["name"] == "bTQ=" and secret["data"]["role"] == "bWFzdGVy"


@pytest.mark.parametrize(
    ("code", "reason", "message", "exit_code"),
    [
        (409, "Conflict", "then 2 masters would vote and only 1 of them would be there", 4),
        (404, "NotFound", "there is no master 'm4'", 3),
        (403, "Forbidden", "cannot post", 5),
        (503, "ServiceUnavailable", "no quorum: m1 hears none of m2, m3; what to do: start them", 6),
        (504, "Timeout", "the deadline passed before the change was confirmed: list the masters", 8),
    ],
)
def test_server_error_is_shown_verbatim_with_its_exit_code(cli, api, code, reason, message, exit_code):
    api.canned[("POST", f"{PATH}/m4/remove")] = (code, status(code, reason, message))
    result = cli("master remove m4")
    assert (result.exit_code, message in result.stderr, result.stdout) == (exit_code, True, "")


@pytest.mark.parametrize(
    ("answer", "exit_code"),
    [
        ({"quorum": True, "warnings": []}, 0),
        ({"quorum": True, "warnings": ["w1 is not ready"]}, 11),
        ({"quorum": True, "warnings": [], "alarms": ["the state of m3 differs"]}, 11),
        ({"quorum": False, "answeredBy": "m3", "ageSeconds": 7000.0, "warnings": ["no quorum"]}, 6),
    ],
)
def test_status_check_reports_health_in_its_exit_code(cli, api, answer, exit_code):
    api.canned[("GET", "/orchestr8/v1/status")] = (200, status_response(**answer))
    assert cli("status").exit_code == 0
    assert cli("status --check").exit_code == exit_code


@pytest.mark.parametrize("has_quorum", [True, False])
def test_status_marks_the_state_of_nodes_as_stale_without_a_quorum(cli, api, has_quorum):
    node = {"name": "w1", "ready": True, "schedulable": True, "podCIDR": "10.244.0.0/24", "version": "v0.3.0"}
    api.canned[("GET", "/orchestr8/v1/status")] = (200, status_response(quorum=has_quorum, nodes=[node]))
    assert ("LAST KNOWN STATUS" in cli("status").stdout) != has_quorum


def test_status_reports_diverged_masters_as_damaged(cli, api):
    alarm = "the state of m3 differs from the majority's"
    api.canned[("GET", "/orchestr8/v1/status")] = (200, status_response(alarms=[alarm]))
    result = cli("status --check")
    assert "Cluster damaged" in result.stdout and alarm in result.stderr
    assert result.exit_code == 11
