"""Tests of stream reauthorization: a stream closes when its account or permission is removed, and only then."""

from __future__ import annotations

import dataclasses
import datetime as dt
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Container, ContainerStatus, Pod, PodSpec, PodStatus
from orchestr8.errors import Forbidden, Unauthenticated
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.service_accounts import verify_token
from orchestr8.master.apiserver.fairness import streams
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate, Response
from orchestr8.pki import bearer_tokens, certificates
from tests.support.apiserver.access.escalation import BINDINGS, binding
from tests.support.apiserver.fakes import AUTHORITY, FakeSocket, FakeWorker
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS

WATCH = ("GET", f"{PODS}?watch=true", {})
EXEC = ("GET", f"{PODS}/p/exec?command=sh&stdin=true&stdout=true", {"upgrade": "websocket"})
FORWARD = ("GET", f"{PODS}/p/portforward?ports=80", {"upgrade": "websocket"})
LOG = ("GET", f"{PODS}/p/log?follow=true", {})
SUBPROTOCOLS = "v5.channel.k8s.io, v4.channel.k8s.io"
EDITOR = ClientCertificate("vera")


@pytest.fixture
async def api(api: Api) -> Api:
    """Give Vera the edit role, and create a pod whose commands never exit."""
    await api.request("POST", BINDINGS, binding("vera", "edit", "vera"))
    status = PodStatus(phase="Running", container_statuses=(ContainerStatus(name="main", container_id="podman://1"),))
    spec = PodSpec(containers=(Container(name="main"),), node_name="w1")
    api.store.put(Pod(metadata=ObjectMeta(name="p", namespace="default", uid="u"), spec=spec, status=status))
    use(api, sessions=FakeWorker(quiet=True))
    return api


def use(api: Api, **deps: Any) -> None:
    api.deps = dataclasses.replace(api.deps, **deps)
    api.handler = ApiHandler(api.deps)


class Opened:
    def __init__(self) -> None:
        self.ended = trio.Event()


async def opened(api: Api, nursery: trio.Nursery, what: tuple[str, str, dict[str, str]], **how: Any) -> Opened:
    method, path, headers = what
    answer = await api.ask(method, path, **headers, sec_websocket_protocol=SUBPROTOCOLS, **how)
    assert not isinstance(answer, Response), answer.body
    stream, socket = Opened(), FakeSocket()

    async def run() -> None:
        if "upgrade" in headers:
            await answer.run(socket)
        else:
            with pytest.raises(Forbidden):  # without an error, the transport would complete the response
                await answer.run(socket.send)
        stream.ended.set()

    nursery.start_soon(run)
    return stream


@pytest.mark.parametrize("what", [WATCH, EXEC, FORWARD, LOG], ids=["watch", "exec", "port-forward", "log"])
async def test_stream_closes_within_30_seconds_of_losing_permission(
    api: Api, what: tuple[str, str, dict[str, str]], autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(api.handler.run)
        hers = await opened(api, nursery, what, who=EDITOR)
        in_her_name = await opened(api, nursery, what, impersonate_user="vera")
        administrators = await opened(api, nursery, what)
        await trio.sleep(300)
        assert not hers.ended.is_set()
        await api.request("DELETE", f"{BINDINGS}/vera")
        with trio.fail_after(30):
            await hers.ended.wait()
            await in_her_name.ended.wait()
        await trio.sleep(60)
        assert not administrators.ended.is_set()
        nursery.cancel_scope.cancel()


async def test_stream_survives_token_expiry_but_not_account_deletion(api: Api, autojump_clock: MockClock) -> None:
    account = ServiceAccount(metadata=ObjectMeta(name="web", namespace="default", uid="a"))
    api.store.put(account)
    whose = bearer_tokens.ServiceAccountToken("default", bearer_tokens.TokenObject("web", "a"))
    who = bearer_tokens.service_account(whose, (bearer_tokens.ISSUER,), "id")
    token = bearer_tokens.sign(AUTHORITY, who, api.deps.clock.now(), dt.timedelta(minutes=10))

    def verify(text: str, since: dt.datetime | None = None) -> Identity | None:
        try:
            return verify_token(
                api.deps.trust.authorities, text, api.store.view(), api.deps.clock.now(), since=since
            ).identity
        except Unauthenticated:
            return None

    use(api, verifier=verify)
    await api.request("POST", BINDINGS, binding("web", "edit", "system:serviceaccount:default:web"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(api.handler.run)
        its = await opened(api, nursery, EXEC, who=None, authorization=f"Bearer {token}")
        await trio.sleep(1200)
        assert not its.ended.is_set()
        assert (await api.call("GET", PODS, who=None, authorization=f"Bearer {token}")).status == 401
        await api.request("DELETE", "/api/v1/namespaces/default/serviceaccounts/web")
        with trio.fail_after(30):
            await its.ended.wait()
        nursery.cancel_scope.cancel()


async def test_kubectl_shows_why_an_exec_was_terminated(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Node(FakeWorker):
        """A worker that revokes Vera's permission as soon as her command runs."""

        async def receive(self) -> Any:
            await api.call("DELETE", f"{BINDINGS}/vera")
            return await super().receive()

    monkeypatch.setattr(streams, "RECHECK_SECONDS", 0.1)
    use(api, sessions=Node(quiet=True))
    async with kubectl_for(api, tmp_path) as kubectl:
        result = await kubectl("exec", "-i", "p", "--", "sh", who=certificates.person("vera"), code=1)
    assert 'User "vera" cannot create resource "pods/exec"' in result.stderr
