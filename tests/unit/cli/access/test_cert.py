"""Tests of the requests and output of `orchestr8 cert` on a host that is not a master."""

from types import SimpleNamespace

import pytest

from orchestr8.cli import deps
from tests.support.cli.api_server import status

PATH = "/orchestr8/v1/certificates"
ENDS = 4_102_444_800
ROTATION = {
    "step": "sign",
    "line": "hosts follow; waiting for node w2 (away)",
    "startedAt": 5,
    "rests": False,
    "finished": False,
    "waitingFor": [{"role": "node", "name": "w2", "present": False}],
    "pods": ["shop/operator"],
}
REPORT = {
    "authorities": [{"name": "one", "notAfter": ENDS, "signsClients": False, "signsServers": True}],
    "hosts": [{"role": "node", "name": "w2", "present": False}],
    "people": [{"name": "jo", "issuer": "one", "notAfter": ENDS, "mustFetch": True}],
    "revoked": {"sam": 0},
    "rotation": ROTATION,
}


@pytest.fixture(autouse=True)
def answered(api):
    api.canned[("GET", PATH)] = (200, REPORT)
    api.canned[("POST", f"{PATH}/rotate")] = (200, ROTATION)


def test_status_shows_all_certificates_and_pending_actions(cli):
    lines = [" ".join(line.split()) for line in cli.ok("cert status").splitlines()]
    assert lines[1].startswith("ca one") and "2100-01-01" in lines[1] and lines[1].endswith("signs for servers")
    assert lines[2].endswith("offline") and lines[3].endswith("needs a new kubeconfig")
    assert lines[4].endswith("all issued until 1970-01-01 00:00:00 UTC")
    assert {"jo", "shop/operator", f"Rotation: {ROTATION['line']}"} < set(lines)


def test_finish_blocked_by_a_host_suggests_shut_out(cli, api, monkeypatch):
    pauses = []  # time passes only between polls, so the first poll is always within the timeout
    monkeypatch.setattr(deps, "time", SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append))
    result = cli("cert rotate-ca --finish --shut-out w3,w4 --timeout 0.1s")
    assert result.exit_code == 7 and "next:  " in result.stderr and "rotate-ca --shut-out w2" in result.stderr
    assert api.requests[1][2] == {"overlapSeconds": None, "finish": True, "shutOut": ["w3", "w4"]}


def test_kubeconfig_invalidated_by_the_rotation_is_not_a_failure(cli, api, monkeypatch):
    answer = api.answer

    def refusing_after_the_request(method, *more):
        if method == "POST":
            api.canned[("GET", PATH)] = (401, status(401, "Unauthorized", "replaced"))
        return answer(method, *more)

    monkeypatch.setattr(api, "answer", refusing_after_the_request)
    output = cli.ok("cert rotate-ca --finish")
    assert "this kubeconfig is no longer valid" in output and "\n  jo\n" in output


@pytest.mark.parametrize("words", ["--finish --overlap 1h", "--overlap soon", "--timeout soon"])
def test_invalid_options_send_no_request(cli, api, words):
    assert cli(f"cert rotate-ca {words}").exit_code == 2 and not api.requests
