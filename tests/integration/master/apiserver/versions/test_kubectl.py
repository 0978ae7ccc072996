"""Tests of the real kubectl with a CRD and its objects, against an API server on a loopback address."""

from __future__ import annotations

import datetime as dt
import json
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from orchestr8.master.apiserver.server import serve_api
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.versions.crontabs import GROUP, control, crontab, definition, version
from tests.support.kubeconfigs import render_kubeconfig

HOST = "127.0.0.1"
KUBECTL = Path(sys.executable).parent / "kubectl"


class Kubectl:
    def __init__(self, home: Path) -> None:
        self._home = home

    async def __call__(self, *arguments: str, body: object = None, fails: bool = False) -> str:
        result = await trio.run_process(
            [KUBECTL, *arguments],
            stdin=json.dumps(body).encode(),
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            env={"HOME": str(self._home), "KUBECONFIG": str(self._home / "config")},
        )
        output = result.stdout.decode() + result.stderr.decode()
        assert (result.returncode != 0) is fails, output
        return output


@asynccontextmanager
async def kubectl_of(api: Api, home: Path) -> AsyncIterator[Kubectl]:
    now = dt.datetime.now(dt.UTC)
    authority = ca.create(now)
    key = ca.new_key()
    certificate = certificates.issue(authority, key.public_key(), certificates.master("m1", (HOST,)), now)
    tls = tls_contexts.api_server(TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key)))
    stopping = trio.Event()
    async with trio.open_nursery() as nursery:

        async def serve(task_status: trio.TaskStatus[tuple[str, int]]) -> None:
            await serve_api(api.deps, tls, HOST, 0, stopping=stopping, task_status=task_status)

        _, port = await nursery.start(serve)
        (home / "config").write_text(
            render_kubeconfig(authority, certificates.admin(), [f"https://{HOST}:{port}"], now)
        )
        yield Kubectl(home)
        stopping.set()


async def test_custom_resource_lifecycle_with_kubectl(api: Api, tmp_path: Path) -> None:
    columns = [{"name": "Replicas", "type": "integer", "jsonPath": ".spec.replicas"}]
    async with kubectl_of(api, tmp_path) as kubectl:
        body = definition(version(additionalPrinterColumns=columns, subresources={"status": {}}))
        assert "created" in await kubectl("apply", "-f", "-", body=body)
        control(api)
        await kubectl("wait", "--for=condition=established", f"crd/crontabs.{GROUP}", "--timeout=10s")
        assert "created" in await kubectl("apply", "-f", "-", body=crontab(cronSpec="* * * * *"))
        assert "configured" in await kubectl("apply", "-f", "-", body=crontab(replicas=3))
        shown = (await kubectl("get", "cr")).split()
        assert shown == ["NAME", "REPLICAS", "c", "3"]
        assert "FIELD: replicas <integer>" in await kubectl("explain", "crontabs.spec.replicas")
        refused = await kubectl("apply", "-f", "-", body=crontab(replicas=30), fails=True)
        assert "spec.replicas: Invalid value: 30: should be less than or equal to 10" in refused
        assert "unknown field" in await kubectl("apply", "-f", "-", body=crontab(wrong=3), fails=True)
        assert "deleted" in await kubectl("delete", "crontab", "c")
