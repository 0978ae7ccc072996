"""Tests of the aggregation layer against servers built on Kubernetes' apiserver library.

A kube-apiserver with a custom resource runs behind a Service, and kubectl uses that resource through our API.
kube-scheduler stands in for servers that delegate authentication and authorization, such as metrics-server: it reads
our ConfigMap and sends us access reviews.
"""

from __future__ import annotations

import base64
import datetime as dt
import json
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import (
    SERVICE_NAME,
    Endpoint,
    EndpointSlice,
    Service,
    ServicePort,
    ServiceSpec,
    SliceEndpointPort,
)
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.aggregation import handler
from orchestr8.master.apiserver.aggregation.client import ExtensionClient
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cluster import extension_authentication
from orchestr8.pki import ca, certificates, files, front_proxy
from orchestr8.store.command import Key
from tests.cluster.api import until
from tests.kubernetes.server import PROGRAM, Server
from tests.support.apiserver.aggregation.api_services import SERVICES, api_service
from tests.support.apiserver.aggregation.handler import leading, until_reason
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import DEFINITIONS, GROUP, crontab, definition
from tests.support.ports import free_port


def published(api: Api) -> dict[str, str]:
    """Store what the controller publishes, and return the ConfigMap's entries."""
    api.store.put(Namespace(metadata=ObjectMeta(name="kube-system", uid="uid-system")))
    now = Moment(api.deps.clock.now(), 0.0)
    for write in extension_authentication.decide(api.store.view(), Key("", "", ""), now, api.deps.trust).writes:
        api.store.put(write.obj)
    stored = api.store.view().get(ConfigMap, "kube-system", "extension-apiserver-authentication")
    assert stored is not None
    return stored.data


def behind_service(api: Api, port: int) -> None:
    meta = ObjectMeta(name="web", namespace="default", labels={SERVICE_NAME: "web"})
    api.store.put(Service(metadata=meta, spec=ServiceSpec(ports=(ServicePort(port=443),))))
    endpoints, ports = (Endpoint(addresses=("127.0.0.1",)),), (SliceEndpointPort(port=port),)
    api.store.put(EndpointSlice(metadata=meta, address_type="IPv4", endpoints=endpoints, ports=ports))


async def read_line(stream: trio.abc.ReceiveStream) -> bytes:
    """Read up to a newline, which kubectl writes separately from the text before it."""
    line = b""
    while not line.endswith(b"\n") and (byte := await stream.receive_some(1)):
        line += byte
    return line


class ExtensionServer(Server):
    """A kube-apiserver that trusts the front proxy and has a certificate for the Service ``web``."""

    def run(self, program: str, *arguments: str) -> None:
        if program == str(PROGRAM):
            key, directory = ca.new_key(), self._directory / "service"
            subject = certificates.master("web", ["web.default.svc"])
            signed = certificates.issue(AUTHORITY, key.public_key(), subject, dt.datetime.now(dt.UTC))
            files.save_identity(directory, files.TlsIdentity(AUTHORITY.certificate_pem, signed, ca.key_to_pem(key)))
            (directory / "front-proxy.crt").write_bytes(front_proxy.identity(AUTHORITY).ca_pem)
            arguments += (
                f"--tls-sni-cert-key={directory}/tls.crt,{directory}/tls.key:web.default.svc",
                f"--requestheader-client-ca-file={directory}/front-proxy.crt",
                "--requestheader-allowed-names=front-proxy-client",
                "--requestheader-username-headers=X-Remote-User",
                "--requestheader-uid-headers=X-Remote-Uid",
                "--requestheader-group-headers=X-Remote-Group",
                "--requestheader-extra-headers-prefix=X-Remote-Extra-",
            )
        super().run(program, *arguments)


@pytest.fixture
def extension(tmp_path: Path) -> Iterator[Server]:
    with ExtensionServer(tmp_path / "server") as server:
        server.api().request("POST", DEFINITIONS, definition(), timeout_seconds=30)
        paths = partial(server.api().request, "GET", "/openapi/v3", timeout_seconds=30)
        until("the kind is served", paths, holds=lambda index: f"apis/{GROUP}/v1" in index["paths"], seconds=60)
        yield server


@pytest.mark.conformance("aggregator-supports-the-sample-apiserver")
@pytest.mark.program("kube-apiserver", "ran its main job", "as an aggregated API server behind our API, without nodes")
async def test_kubectl_uses_resources_of_an_aggregated_server(
    api: Api, extension: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handler, "_DISCOVERY_SECONDS", 30)  # otherwise discovery omits a server that is slow
    behind_service(api, int(extension.url.rpartition(":")[2]))
    bundle = base64.b64encode(AUTHORITY.certificate_pem).decode()
    async with leading(api), kubectl_for(api, tmp_path) as kubectl, trio.open_nursery() as nursery:
        await kubectl("apply", "-f", "-", stdin=json.dumps(api_service(GROUP, caBundle=bundle)))
        await until_reason(api, "Passed", f"v1.{GROUP}")
        assert (await kubectl("api-resources", f"--api-group={GROUP}", "-o", "name")).stdout == f"crontabs.{GROUP}\n"
        assert "cronSpec" in (await kubectl("explain", "crontabs.spec")).stdout
        await kubectl("apply", "-f", "-", stdin=json.dumps(crontab("first")))
        watch = await kubectl.start(nursery, "get", "cr", "--watch", "-o", "name")
        assert watch.stdout is not None
        with trio.fail_after(60):
            assert await read_line(watch.stdout) == f"crontab.{GROUP}/first\n".encode()
            await kubectl("apply", "-f", "-", stdin=json.dumps(crontab("second")))
            assert await read_line(watch.stdout) == f"crontab.{GROUP}/second\n".encode()
        nursery.cancel_scope.cancel()
    who = Identity("zoë", ("cooks", "a,b", "system:authenticated"), "7", {"example.com/scope": ("x", "y")})
    with pytest.raises(HttpError, match='User "zoë" cannot list resource "crontabs"'):
        await ExtensionClient(api.deps).get(f"v1.{GROUP}", f"/apis/{GROUP}/v1/crontabs", who)


async def test_delegating_server_uses_our_front_proxy_ca_and_authorization(api: Api, tmp_path: Path) -> None:
    published(api)
    port = free_port()
    behind_service(api, port)
    await api.request("POST", SERVICES, api_service(insecureSkipTLSVerify=True))
    async with kubectl_for(api, tmp_path) as kubectl, trio.open_nursery() as nursery:
        await kubectl("create", "clusterrolebinding", "a", "--clusterrole=system:auth-delegator", "--user=extension")
        reader = "--role=extension-apiserver-authentication-reader"
        await kubectl("create", "rolebinding", "a", "-n", "kube-system", reader, "--user=extension")
        config = kubectl.kubeconfig(certificates.person("extension"))
        command = [
            str(PROGRAM.with_name("kube-scheduler")),
            *("--bind-address=127.0.0.1", f"--secure-port={port}", "--authentication-tolerate-lookup-failure=false"),
            *(f"--{what}kubeconfig={config}" for what in ("", "authentication-", "authorization-")),
        ]
        await nursery.start(partial(trio.run_process, command, stderr=subprocess.DEVNULL, cwd=tmp_path))
        client = ExtensionClient(api.deps)

        async def metrics(*groups: str) -> Any:
            try:
                return await client.get("v1.a.example", "/metrics", Identity("alice", groups))
            except Orchestr8Error as error:
                return error.message

        with trio.fail_after(60):
            while True:
                if isinstance(await metrics("system:monitoring"), bytes):
                    break
                await trio.sleep(0.2)  # the server is not listening yet
        assert (await metrics("cooks")).startswith('bad status 403: forbidden: User "alice" cannot get path "/metrics"')
        nursery.cancel_scope.cancel()


def test_front_proxy_ca_is_deterministic_and_differs_from_the_cluster_ca() -> None:
    identity = front_proxy.identity(AUTHORITY)
    assert identity == front_proxy.identity(ca.load(AUTHORITY.certificate_pem, AUTHORITY.key_pem))
    other = front_proxy.identity(ca.create(dt.datetime.now(dt.UTC)))
    assert len({ca.spki_sha256(each) for each in (identity.ca_pem, other.ca_pem, AUTHORITY.certificate_pem)}) == 3
