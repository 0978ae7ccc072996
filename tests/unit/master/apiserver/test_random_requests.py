"""Fuzz tests of the API: no request causes an internal error, and every response matches the OpenAPI schemas.

Set ``O8_REQUESTS=20000`` to send more requests. Rerun a failed seed by its number: ``-k seed-17``.
"""

from __future__ import annotations

import contextlib
import json
import os
import random

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from orchestr8.api.machinery import selectors
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.messages import ClientGone, Headers, Relay, RelayedResponse, Response, StreamResponse
from tests.support.apiserver.fakes import FakeSocket
from tests.support.apiserver.fuzz.requests import Requests, Sent
from tests.support.apiserver.local_api import Api
from tests.support.seeds import seeds

A_SEED = 500
SEEDS = int(os.environ.get("O8_REQUESTS", "3000")) // A_SEED


async def answer(api: Api, sent: Sent) -> Response | None:
    """Return the response. For a stream, read until it is idle and return None."""
    response = await api.ask(sent.method, sent.path, sent.body, who=sent.who, **sent.headers)
    if isinstance(response, Response):
        return response

    async def follow() -> None:
        with contextlib.suppress(Orchestr8Error, ClientGone):
            match response:
                case StreamResponse():
                    await response.run(_take)
                case RelayedResponse():
                    await response.run(Relay(_begin, _take))
                case _:
                    await response.run(FakeSocket(stays=False))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    return None


async def _begin(status: int, headers: Headers) -> None:
    await trio.lowlevel.checkpoint()


async def _take(data: bytes) -> None:
    await trio.lowlevel.checkpoint()


async def bugs(api: Api) -> int:
    """Return the server's count of internal errors. A 500 alone is not a bug: an unreachable webhook causes one too."""
    text = (await api.call("GET", "/metrics")).body.decode()
    return int(text.partition("\norchestr8_api_unforeseen_errors_total ")[2].split()[0])


async def trouble(seed: int) -> str:
    """Describe the seed's first request that causes an internal error or a schema mismatch, or return ""."""
    api = Api()
    requests = Requests(api, random.Random(seed))
    await requests.learn()
    for number, sent in zip(range(A_SEED), requests, strict=False):
        response = await answer(api, sent)
        if (response is None or response.status == 500) and await bugs(api):
            return f"request {number} found a bug: {sent}"
        if response is not None and response.status < 300 and response.content_type == "application/json":
            value = json.loads(response.body)
            if misfits := requests.values.misfits(value):
                return f"request {number} got what no schema says, {misfits}: {sent}"
            requests.remember(value)
    return ""


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(SEEDS), ids=lambda seed: f"seed-{seed}")
async def test_random_requests_cause_no_errors_or_schema_mismatches(seed: int) -> None:
    assert await trouble(seed) == ""


async def test_fuzzer_detects_an_injected_bug(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(selectors, "parse_labels", lambda text: {}[text])
    assert "found a bug" in await trouble(0)


async def test_fuzzer_detects_a_schema_mismatch() -> None:
    api = Api()
    requests = Requests(api, random.Random(0))
    await requests.learn()
    pod = await api.request("GET", "/api/v1/namespaces/default/pods/web")
    assert requests.values.misfits(pod) == []
    del pod["spec"]["containers"][0]["name"]
    pod["spec"]["containers"][0] |= {"image": 5, "imagee": "web:1"}
    assert requests.values.misfits(pod) == [
        ".spec.containers[].name is missing",
        ".spec.containers[].imagee is not published",
        ".spec.containers[].image: 5 is no string",
    ]
