"""Tests of a kubeconfig's proxy-url and tls-server-name, using tinyproxy, microsocks and (for TLS) HAProxy."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import anyio
import pytest
import yaml

from orchestr8.api.pods.pod import Pod
from orchestr8.cli.transport.http import ApiClient
from orchestr8.client.access import load
from orchestr8.client.session import open_client
from orchestr8.errors import ConfigError, Unavailable
from tests.support.cli import api_server
from tests.support.cli.exec import (
    PODS,
    ended,
    web_1,  # noqa: F401 - a fixture
)
from tests.support.cli.fixtures import Cli
from tests.support.ports import free_port

SCHEMES = ("http", "https", "socks5")
PROXY_SOURCE = "127.0.0.77"  # the proxies connect from here, which the API server records
LOGIN = "jo:se%2Dcret"


def _wait_until_listening(port: int) -> None:
    deadline = time.monotonic() + 30
    while True:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        assert time.monotonic() < deadline, f"no proxy listens on port {port}"
        time.sleep(0.02)


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, int]]:
    """Run a proxy for each scheme, and return their ports."""
    directory = tmp_path_factory.mktemp("proxies")
    ports = {scheme: free_port() for scheme in SCHEMES}
    (directory / "tinyproxy.conf").write_text(
        f"Port {ports['http']}\nListen 127.0.0.1\nBind {PROXY_SOURCE}\nBasicAuth jo se-cret\nTimeout 60\n"
    )
    (directory / "proxy.pem").write_bytes(api_server.MASTER.certificate_pem + api_server.MASTER.key_pem)
    (directory / "haproxy.cfg").write_text(
        f"global\n maxconn 50\nlisten tls\n bind 127.0.0.1:{ports['https']} ssl crt {directory}/proxy.pem\n"
        f" server plain 127.0.0.1:{ports['http']}\n"
    )
    commands = (
        "tinyproxy -d -c tinyproxy.conf",
        "haproxy -db -f haproxy.cfg",
        f"microsocks -i 127.0.0.1 -p {ports['socks5']} -b {PROXY_SOURCE} -u jo -P se-cret",
    )
    with ExitStack() as stack:
        for command in commands:
            process = subprocess.Popen(command.split(), cwd=directory, stdout=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)
        for port in ports.values():
            _wait_until_listening(port)
        yield ports


def configure(kubeconfig: Path, settings: dict[str, Any]) -> None:
    document = yaml.safe_load(kubeconfig.read_text())
    document["clusters"][0]["cluster"].update(settings)
    kubeconfig.write_text(yaml.safe_dump(document))


@pytest.fixture(params=SCHEMES)
def proxied(request: pytest.FixtureRequest, cli: Cli, ports: dict[str, int]) -> Iterator[Cli]:
    configure(cli.kubeconfig, {"proxy-url": f"{request.param}://{LOGIN}@127.0.0.1:{ports[request.param]}"})
    yield cli
    assert cli.api.clients == {PROXY_SOURCE}
    for relay in (thread for thread in threading.enumerate() if thread.name == "https-proxy"):
        relay.join(30)
        assert not relay.is_alive()


def test_requests_streams_and_websockets_use_the_proxy(proxied: Cli) -> None:
    assert "web-1" in proxied.ok("get pods")
    proxied.api.canned[("GET", f"{PODS}/web-1/log")] = (200, b"a line\n")
    assert proxied.ok("logs -f web-1") == "a line\n"
    proxied.api.shell = lambda received: [b"\x01out\n", ended()]
    assert proxied.ok("exec web-1 -- true") == "out\n"


def test_bodies_larger_than_socket_buffers_arrive_intact(proxied: Cli) -> None:
    data = {"a": os.urandom(2_000_000).hex()}
    with closing(ApiClient(load([proxied.kubeconfig]))) as client:
        answer = client.request("POST", PODS, {"kind": "Pod", "metadata": {"name": "large"}, "data": data})
    assert answer.json()["data"] == data


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_the_python_client_uses_the_proxy(proxied: Cli, backend: str) -> None:
    async def read_and_watch() -> tuple[str, str]:
        async with open_client(load([proxied.kubeconfig])) as client:
            pod = await client.get(Pod, "default", "web-1")
            event = {"type": "DELETED", "object": proxied.api.objects[f"{PODS}/web-1"]}
            proxied.api.canned[("GET", PODS)] = (200, json.dumps(event).encode() + b"\n")
            async with client.watch(Pod, "default", revision="1") as changes:
                return pod.metadata.name, (await anext(changes))[0]

    assert anyio.run(read_and_watch, backend=backend) == ("web-1", "DELETED")


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("login", ["", "jo:wrong-password@"])
def test_proxy_rejection_is_reported_and_not_bypassed(cli: Cli, ports: dict[str, int], scheme: str, login: str) -> None:
    configure(cli.kubeconfig, {"proxy-url": f"{scheme}://{login}127.0.0.1:{ports[scheme]}"})
    result = cli("get pods")
    assert result.exit_code == 6 and cli.api.clients == set()
    assert f"proxy 127.0.0.1:{ports[scheme]}: " in result.stderr and "user and password" in result.stderr
    assert "wrong-password" not in result.stderr + repr(load([cli.kubeconfig]))


def test_an_untrusted_https_proxy_gets_no_password(cli: Cli, ports: dict[str, int]) -> None:
    settings = {"proxy-url": f"https://{LOGIN}@127.0.0.1:{ports['https']}", "certificate-authority-data": None}
    configure(cli.kubeconfig, settings)
    result = cli("get pods")
    assert f"proxy 127.0.0.1:{ports['https']}: [SSL: CERTIFICATE_VERIFY_FAILED]" in result.stderr


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *(("proxy-url", url) for url in ("socks4://127.0.0.1:1", "127.0.0.1:1", "http://127.0.0.1:x", "http://")),
        *(("tls-server-name", name) for name in (".a", "a b", "a" * 64, "m1:6443")),
    ],
)
def test_invalid_setting_error_names_the_field(cli: Cli, field: str, value: str) -> None:
    configure(cli.kubeconfig, {field: value})
    with pytest.raises(ConfigError, match=f"cluster.{field} must be"):
        load([cli.kubeconfig])


def test_the_certificate_is_verified_against_tls_server_name(cli: Cli) -> None:
    async def get_pod() -> Pod:
        async with open_client(load([cli.kubeconfig])) as client:
            return await client.get(Pod, "default", "web-1")

    # This short form of 127.0.0.1 reaches the same server, but is not in its certificate.
    server = load([cli.kubeconfig]).servers[0]
    configure(cli.kubeconfig, {"server": server.replace("127.0.0.1", "127.1"), "extensions": []})
    assert cli("get pods").exit_code == 5
    configure(cli.kubeconfig, {"tls-server-name": "localhost"})
    cli.api.shell = lambda received: [b"\x01out\n", ended()]
    assert cli.ok("exec web-1 -- true") == "out\n"
    assert anyio.run(get_pod).metadata.name == "web-1"

    configure(cli.kubeconfig, {"server": server, "tls-server-name": "other.invalid"})
    assert "other.invalid" in cli("get pods").stderr
    with pytest.raises(Unavailable, match=r"other\.invalid"):
        anyio.run(get_pod)


def test_other_masters_are_verified_against_their_own_addresses(cli: Cli) -> None:
    configure(cli.kubeconfig, {"server": f"https://127.0.0.1:{free_port()}", "tls-server-name": "m2.invalid"})
    assert "web-1" in cli.ok("get pods")
