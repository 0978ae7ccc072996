"""Tests of notifications against a real ntfy server that requires a login."""

from __future__ import annotations

import base64
import contextlib
import json
import re
import subprocess

import pytest

from orchestr8.outbound.blocking_http import send_request
from tests import ROOT
from tests.cluster.api import until
from tests.support.notifications.channels import ENVELOPE, notice_of
from tests.support.notifications.delivery import outcome
from tests.support.ports import free_port

PROGRAM = ROOT / ".tmp" / "ntfy" / "bin" / "ntfy"
TOKEN = "tk_" + "k" * 29
PASSWORD, ENCODED_PASSWORD = "KEY/#@", "KEY%2F%23%40"
pytestmark = pytest.mark.program("ntfy", "ran its main job", "received notifications with a password and with a token")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Yield the host and port of a server on which only the user jo may publish and subscribe."""
    directory, place = tmp_path_factory.mktemp("ntfy"), f"127.0.0.1:{free_port()}"
    twice = f"{PASSWORD}\n{PASSWORD}\n"
    hashed = subprocess.run([PROGRAM, "user", "hash"], input=twice, capture_output=True, text=True, check=True).stdout
    config = {
        "listen-http": place,
        "auth-file": str(directory / "users.db"),
        "auth-default-access": "deny-all",
        "auth-users": [f"jo:{hashed.strip()}:admin"],
        "auth-tokens": [f"jo:{TOKEN}"],
    }
    (directory / "server.yml").write_text(json.dumps(config))
    command = [PROGRAM, "serve", "--config", directory / "server.yml"]
    with subprocess.Popen(command) as process:
        try:
            until("ntfy accepts connections", lambda: is_listening(place), holds=bool)
            yield place
        finally:
            process.kill()


def is_listening(place):
    with contextlib.suppress(ConnectionRefusedError):
        return published(place, "none") == []
    return False


def published(place, topic):
    headers = {"Authorization": f"Basic {base64.b64encode(f':{TOKEN}'.encode()).decode()}"}
    url = f"http://{place}/{topic}/json?poll=1"
    _, body = send_request("GET", url, None, headers, proxy=None, timeout_seconds=30, response_bytes=2**20)
    return [json.loads(line) for line in body.splitlines()]


@pytest.mark.parametrize(("topic", "login"), [("password", f"jo:{ENCODED_PASSWORD}"), ("token", f":{TOKEN}")])
async def test_subscribers_get_a_title_the_problems_and_a_link(server, topic, login):
    assert await outcome(f"http://{login}@{server}/{topic}", notice=notice_of("naïve 😀"), format="ntfy") == ""
    (message,) = published(server, topic)
    assert (message["title"], message["click"]) == ("orchestr8 on m1: 1 new problem", ENVELOPE.page)
    assert message["message"] == "warning: pod a/p0: naïve 😀. Next: wait"


async def test_a_long_alert_stays_a_message(server):
    url, flood = f"http://:{TOKEN}@{server}/long", notice_of(*["語" * 100] * 200)
    assert "status 400" in await outcome(url, notice=flood)
    assert await outcome(url, notice=flood, format="ntfy") == ""
    (message,) = published(server, "long")
    assert "attachment" not in message and re.search(r"\nand \d+ more$", message["message"])


async def test_a_test_fails_if_alerts_would_be_lost(server):
    assert "needs a login" in await outcome(f"http://{server}/lost", format="ntfy")
    assert "check the credentials" in await outcome(f"http://jo:KEY@{server}/lost", format="ntfy")
    assert published(server, "lost") == []
    assert "use --format ntfy" in await outcome(f"http://:{TOKEN}@{server}/lost")


async def test_a_template_may_read_the_json_format(server):
    assert await outcome(f"http://:{TOKEN}@{server}/template?template=yes&message=%7B%7B.master%7D%7D") == ""
    assert [each["message"] for each in published(server, "template")] == ["m1"]
