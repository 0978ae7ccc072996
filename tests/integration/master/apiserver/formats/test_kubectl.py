"""Tests that the protobuf that the real kubectl sends decodes to the JSON that it prints."""

from __future__ import annotations

import datetime as dt
import functools
import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

from orchestr8.master.apiserver.formats import protobuf
from orchestr8.master.apiserver.messages import AnyResponse, Request, Response
from orchestr8.master.apiserver.server import serve_http
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from tests.support.apiserver.formats.packing import packed
from tests.support.apiserver.local_api import Api

CREATED = [
    "namespace n",
    "configmap c --from-literal=a=b --append-hash",
    "secret generic s --from-literal=a=b",
    "serviceaccount s",
    "service nodeport s --tcp=80:web --node-port=30080",
    "deployment d --image=a --image=b --replicas=0 --port=80",
    "job j --image=a -- sh -c x",
    "cronjob c --image=a --schedule=@daily --restart=Never",
    "ingress i --rule=h/a*=s:web,tls=t --class=c --annotation=a=b --default-backend=s:80",
    "poddisruptionbudget p --selector=a=b --min-available=50%",
    "priorityclass p --value=0 --global-default --description=d --preemption-policy=Never",
    "quota q --hard=pods=2 --scopes=BestEffort",
    "role r --verb=get --resource=pods,deployments.apps --resource-name=x",
    "rolebinding r --role=r --user=u --group=g --serviceaccount=n:s",
    "clusterrole r --aggregation-rule=a=b",
]


class Recorder:
    """An API server that records writes. For kinds that are not served, it echoes the request."""

    def __init__(self) -> None:
        self.api = Api()
        self.sent: list[dict[str, Any]] = []

    async def answer(self, request: Request) -> AnyResponse:
        answer = await self.api.handler.handle(request)
        if request.method == "GET":
            return answer
        assert request.headers["content-type"] == protobuf.CONTENT_TYPE
        self.sent.append(protobuf.decode(request.body))
        if isinstance(answer, Response) and answer.status != 404:
            return answer
        return Response(201, json.dumps({**self.sent[-1], "status": {"token": "t"}}).encode())


@asynccontextmanager
async def kubectl(recorder: Recorder, directory: Path) -> AsyncIterator[Callable[[str], Awaitable[bytes]]]:
    """Run a command line of kubectl against ``recorder`` and return its output."""
    now = dt.datetime.now(dt.UTC)
    authority, key = ca.create(now), ca.new_key()
    certificate = certificates.issue(authority, key.public_key(), certificates.master("m1", ("127.0.0.1",)), now)
    tls = tls_contexts.api_server(TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key)))
    serve = functools.partial(
        serve_http, recorder.answer, tls, "127.0.0.1", 0, gate=lambda _: None, stopping=trio.Event()
    )
    async with trio.open_nursery() as nursery:
        _, port = await nursery.start(serve)
        program = [str(Path(sys.executable).with_name("kubectl")), "--insecure-skip-tls-verify", "--token=secret"]

        async def run(command: str) -> bytes:
            where = f"--server=https://127.0.0.1:{port}"
            done = await trio.run_process(
                [*program, where, *command.split()], env={"HOME": str(directory)}, capture_stdout=True
            )
            return done.stdout

        yield run
        nursery.cancel_scope.cancel()


async def test_kubectl_create_protobuf_matches_its_json_output(tmp_path: Path) -> None:
    recorder = Recorder()
    async with kubectl(recorder, tmp_path) as run:
        for command in CREATED:
            printed = json.loads(await run(f"create --dry-run=client --output=json {command}"))
            assert recorder.sent == []
            await run(f"create {command}")
            assert recorder.sent.pop() == protobuf.decode(packed(printed)), command


async def test_kubectl_create_token_request_is_decoded(tmp_path: Path) -> None:
    recorder = Recorder()
    async with kubectl(recorder, tmp_path) as run:
        bound = "--bound-object-kind=Pod --bound-object-name=p --bound-object-uid=u"
        assert await run(f"create token s --duration=1h --audience=a {bound}") == b"t"
    assert recorder.sent[0]["spec"] == {
        "audiences": ["a"],
        "expirationSeconds": 3600,
        "boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": "p", "uid": "u"},
    }
