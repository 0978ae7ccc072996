"""Tests that the CLI finds the current masters even if the kubeconfig is out of date."""

from __future__ import annotations

import json

import pytest

from orchestr8.cli.transport.http import ApiClient
from orchestr8.cli.transport.websocket import Channels
from orchestr8.client.access import load
from tests.support.cli import api_server
from tests.support.cli.exec import ended
from tests.support.cli.fixtures import Cli, write_kubeconfig
from tests.support.cli.statuses import status_response

PATH = "/orchestr8/v1/masters"
STATUS = "/orchestr8/v1/status"


def set_masters(api: api_server.ApiServer, *addresses: str, mark: str) -> None:
    """Set the list of masters that ``api`` returns."""
    api.canned[("GET", PATH)] = (200, {"masters": [{"name": a, "role": "voter", "address": a} for a in addresses]})
    api.canned[("GET", STATUS)] = (200, status_response())
    api.always = {"Orchestr8-Masters": mark}


def asked(api: api_server.ApiServer) -> int:
    return sum(target.startswith(PATH) for _, target, _ in api.requests)


def test_kubeconfig_works_after_all_its_masters_are_replaced(api: api_server.ApiServer, tmp_path) -> None:
    set_masters(api, "127.0.0.1:7443", mark="one")
    with api_server.serving(api) as old:
        cli = Cli(api, write_kubeconfig(tmp_path / "config", [old]), tmp_path)
        cli.ok("status")
        (cache,) = (tmp_path / ".cache" / "orchestr8").glob("servers-*.json")
        assert json.loads(cache.read_text()) == {"mark": "one", "servers": [old]}
    with api_server.serving(api) as new:
        cache.write_text(json.dumps({"mark": "one", "servers": [new]}))
        cli.ok("status")


def test_master_list_is_refetched_only_when_its_header_changes(cli, api) -> None:
    set_masters(api, "127.0.0.1:7443", mark="one")
    for _ in range(3):
        cli.ok("status")
    assert asked(api) == 1
    set_masters(api, "127.0.0.1:7443", "127.0.0.2:7443", mark="two")
    for _ in range(3):
        cli.ok("status")
    assert asked(api) == 2


def test_last_working_server_is_cached(api: api_server.ApiServer, tmp_path) -> None:
    set_masters(api, mark="")
    with api_server.serving(api) as address:
        cli = Cli(api, write_kubeconfig(tmp_path / "config", ["https://127.0.0.1:1", address]), tmp_path)
        cli.ok("status")
        (cache,) = (tmp_path / ".cache" / "orchestr8").glob("answered-*.json")
        assert json.loads(cache.read_text()) == address


def test_user_who_cannot_list_masters_can_still_run_commands(cli, api) -> None:
    set_masters(api, mark="one")
    api.canned[("GET", PATH)] = (403, api_server.status(403, "Forbidden", "no"))
    cli.ok("status")


def test_master_list_is_also_fetched_after_cp(cli, api, tmp_path) -> None:
    set_masters(api, "127.0.0.1:7443", mark="one")
    (tmp_path / "file").write_text("x")
    api.shell = lambda received: (
        [ended()] if "stdin" not in api.requests[-1][1] or received[-1:] == [b"\xff\x00"] else []
    )
    cli.ok(f"cp {tmp_path}/file web-1:/tmp/")
    assert asked(api) == 1


@pytest.mark.parametrize("kind", ["write", "stream", "websocket"])
def test_a_replaced_master_is_skipped(api: api_server.ApiServer, tmp_path, kind: str) -> None:
    replaced, path = api_server.ReplacedMaster(), "/api/v1/namespaces/default/pods"
    api.shell = lambda received: []
    with api_server.serving(replaced) as old, api_server.serving(api) as working:
        client = ApiClient(load([write_kubeconfig(tmp_path / "config", [old, working])]))
        if kind == "write":
            assert client.request("POST", path, {"metadata": {"name": "p"}}).code == 201
        elif kind == "stream":
            assert json.loads(b"".join(client.stream(path)))["kind"] == "List"
        else:
            Channels(client, f"{path}/p/exec").close()
        client.close()
    assert (len(replaced.requests), len(api.requests), client.server) == (1, 1, working)


def test_replaced_master_is_reported_if_no_other_master_responds(tmp_path) -> None:
    replaced = api_server.ReplacedMaster()
    with api_server.serving(replaced) as old:
        result = Cli(replaced, write_kubeconfig(tmp_path / "config", [old, "https://127.0.0.1:1"]), tmp_path)("status")
    assert result.exit_code == 6 and "master m2 was replaced" in result.stderr
