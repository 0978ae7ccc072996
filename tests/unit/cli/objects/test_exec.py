"""Tests of `exec` over a real WebSocket, against a stub server that speaks Kubernetes' channel protocol."""

import os
import select
from urllib.parse import parse_qs, urlsplit

import pytest

from orchestr8.cli.objects.containers.exec import relay
from orchestr8.cli.transport.http import ApiClient
from orchestr8.cli.transport.websocket import Channels
from orchestr8.client.access import load
from tests.support.cli.api_server import status
from tests.support.cli.exec import PODS, ended, web_1

__all__ = ["web_1"]  # fixtures

EXEC = f"{PODS}/web-1/exec"


def test_exec_relays_stdout_stderr_and_the_exit_code(cli, api):
    api.shell = lambda received: [b"\x01out\n", b"\x02err\n", ended(7)]
    result = cli("exec web-1 -c app -- sh -c exit")
    assert (result.exit_code, result.stdout, result.stderr) == (7, "out\n", "err\n")
    query = parse_qs(urlsplit(api.requests[-1][1]).query)
    assert query["command"] == ["sh", "-c", "exit"]
    assert query["container"] == ["app"]
    assert "stdin" not in query


def test_options_after_the_command_belong_to_it(cli, api):
    api.shell = lambda received: [ended()]
    cli.ok("exec web-1 -- ls -n -l --all")
    assert parse_qs(urlsplit(api.requests[-1][1]).query)["command"] == ["ls", "-n", "-l", "--all"]


@pytest.mark.parametrize("what", ["pod/web-1", "deploy/web", "svc/web", "sts/web"])
def test_exec_resolves_a_workload_or_service_to_a_pod(cli, api, what):
    selector = {"app": "web"}
    for group, plural, spec_selector in (
        ("api/v1", "services", selector),
        ("apis/apps/v1", "deployments", {"matchLabels": selector}),
        ("apis/apps/v1", "statefulsets", {"matchLabels": selector}),
    ):
        document = {"kind": "Service" if spec_selector is selector else "Other", "metadata": {"name": "web"}}
        api.put(f"/{group}/namespaces/default/{plural}/web", {**document, "spec": {"selector": spec_selector}})
    api.shell = lambda received: [b"\x01x", ended()]
    assert cli.ok(f"exec {what} -- true") == "x"
    path, _, query = api.requests[-1][1].partition("?")
    assert (path, parse_qs(query)["container"]) == (EXEC, ["app"])


def test_stdin_is_forwarded_and_closed(cli, api, monkeypatch):
    read, write = os.pipe()
    os.write(write, b"hello\n")
    os.close(write)
    api.shell = lambda received: [b"\x015\n", ended()] if received[-1:] == [b"\xff\x00"] else []
    reached = ApiClient(load([cli.kubeconfig]))
    with os.fdopen(read) as stdin:
        # CliRunner's stdin is not a real file, so call the relay directly, as exec does.
        monkeypatch.setattr("sys.stdin", stdin)
        with Channels(reached, f"{EXEC}?command=wc&stdin=true&stdout=true") as channels:
            assert relay(channels, True, False) == 0
    reached.close()
    assert api.received == [b"\x00hello\n", b"\xff\x00"]


def test_output_and_exit_code_survive_input_that_is_sent_too_late(cli, api, monkeypatch, capfd):
    def exit_and_disconnect(received):
        yield from (b"\x01out\n", ended(7))
        raise ConnectionResetError

    read, write = os.pipe()
    os.write(write, b"hello\n")
    os.close(write)
    api.shell = exit_and_disconnect
    with os.fdopen(read) as stdin, Channels(ApiClient(load([cli.kubeconfig])), f"{EXEC}?command=true") as channels:
        monkeypatch.setattr("sys.stdin", stdin)
        poller = select.poll()
        poller.register(channels, select.POLLRDHUP)
        assert poller.poll(60_000)  # the client is stalled until the server has closed the connection
        assert relay(channels, True, False) == 7
    assert capfd.readouterr().out == "out\n"


def test_rejected_exec_shows_the_server_error(cli, api):
    api.canned[("GET", EXEC)] = (404, status(404, "NotFound", 'pods "web-1" not found'))
    result = cli("exec web-1 -- true")
    assert result.exit_code == 3
    assert 'pods "web-1" not found' in result.stderr


def test_connection_lost_during_exec_is_an_error(cli, api):
    def vanish(received):
        raise ConnectionResetError

    api.shell = vanish
    result = cli("exec web-1 -- sleep 9")
    assert result.exit_code == 6


@pytest.mark.parametrize(("line", "code"), [("exec web-1", 2), ("exec deploy/web -- true", 3)])
def test_exec_needs_a_pod_and_a_command(cli, line, code):
    assert cli(line).exit_code == code
