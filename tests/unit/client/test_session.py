import json
import re
import select

import anyio
import pytest
from anyio.abc import SocketAttribute

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Container, Pod, PodSpec
from orchestr8.client.access import Access, load
from orchestr8.client.connection import Connection
from orchestr8.client.session import open_client
from orchestr8.errors import Conflict, Expired, MasterReplaced, NotFound, OutcomeUnknown, Unavailable
from tests.support.cli import api_server
from tests.support.cli.fixtures import write_kubeconfig

PODS = "/api/v1/namespaces/default/pods"


def pod(name):
    return Pod(
        metadata=ObjectMeta(name=name, namespace="default"),
        spec=PodSpec(containers=(Container(name="c", image="i"),)),
    )


@pytest.fixture
def api():
    return api_server.ApiServer()


@pytest.fixture
def access(api, tmp_path):
    with api_server.serving(api) as address:
        yield load([write_kubeconfig(tmp_path / "config", ["https://127.0.0.1:1", address])])


async def test_requests_and_responses_use_typed_objects(access):
    async with open_client(access) as client:
        made = await client.create(pod("a"))
        assert made.spec.containers[0].image == "i"
        assert made.metadata.resource_version
        assert [each.metadata.name for each in await client.list(Pod)] == []
        assert [each.metadata.name for each in await client.list(Pod, "default")] == ["a"]
        changed = await client.patch(Pod, "default", "a", {"metadata": {"labels": {"x": "y"}}})
        assert changed.metadata.labels == {"x": "y"}
        await client.delete(Pod, "default", "a")
        with pytest.raises(NotFound):
            await client.get(Pod, "default", "a")


async def test_api_errors_are_raised_as_orchestr8_errors(access, api):
    api.canned[("PUT", f"{PODS}/a")] = (409, api_server.status(409, "Conflict", "changed"))
    api.canned[("POST", PODS)] = (409, api_server.status(409, "Conflict", "changed"))
    async with open_client(access) as client:
        with pytest.raises(Conflict, match="changed"):
            await client.create(pod("a"))


async def test_write_without_a_response_has_an_unknown_outcome(access, api):
    api.hang_up_on.add(f"POST {PODS}")
    async with open_client(access) as client:
        with pytest.raises(OutcomeUnknown):
            await client.create(pod("a"))


async def test_lost_write_on_a_reused_connection_is_not_retried(access, api):
    api.hang_up_on.add(f"POST {PODS}")
    async with open_client(access) as client:
        assert await client.list(Pod) == []
        with pytest.raises(OutcomeUnknown):
            await client.create(pod("a"))
    assert [method for method, _, _ in api.requests] == ["GET", "POST"]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_write_reconnects_if_the_server_closed_the_idle_connection(access, api, backend):
    async def write():
        async with open_client(access) as client:
            api.ends_after.add(f"GET {PODS}")
            assert await client.list(Pod, "default") == []
            assert select.select([client._kept._stream.extra(SocketAttribute.raw_socket)], [], [], 10)[0]
            return await client.create(pod("a"))

    assert anyio.run(write, backend=backend).metadata.name == "a"


async def test_no_reachable_server_raises_unavailable(tmp_path):
    nobody = load([write_kubeconfig(tmp_path / "config", ["https://127.0.0.1:1"])])
    async with open_client(nobody) as client:
        with pytest.raises(Unavailable, match=r"https://127\.0\.0\.1:1"):
            await client.list(Pod)


async def test_watch_starts_with_existing_objects_and_raises_when_expired(access, api, monkeypatch):
    api.put(f"{PODS}/a", {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "a", "namespace": "default"}})
    changed = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "a", "resourceVersion": "300"}}
    events = [
        {"type": "BOOKMARK", "object": {"kind": "Pod", "metadata": {"resourceVersion": "200"}}},
        {"type": "MODIFIED", "object": changed},
        {"type": "ERROR", "object": {"code": 410, "reason": "Expired", "message": "too old"}},
    ]
    plain, seen = api.answer, []

    def answer(method, target, *rest):
        if "watch=true" in target:
            seen.append(target)
            return 200, b"".join(json.dumps(event).encode() + b"\n" for event in events)
        return plain(method, target, *rest)

    monkeypatch.setattr(api, "answer", answer)
    got = []
    async with open_client(access) as client, client.watch(Pod, "default") as changes:
        with pytest.raises(Expired):
            async for event, obj in changes:
                got.append((event, obj.metadata.resource_version))
    assert got == [("ADDED", "101"), ("MODIFIED", "300")]
    assert "resourceVersion=101" in seen[0]


def test_client_works_under_asyncio(access):
    async def one():
        async with open_client(access) as client:
            return await client.create(pod("a"))

    assert anyio.run(one, backend="asyncio").metadata.name == "a"


class Stream:
    """A fake stream that records the request and responds with 200."""

    def __init__(self):
        self.got = b""

    async def send(self, data):
        self.got += data

    async def receive(self, _=65536):
        return b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"


async def test_connection_authenticates_with_a_token_or_headers():
    for who in ((Stream(), "m1", "secret"), (Stream(), "m1", None, [("Authorization", "Bearer secret")])):
        assert await Connection(*who).ask("GET", "/", None, "") == (200, b"{}")
        assert b"Authorization: Bearer secret\r\n" in who[0].got


async def test_failover_order_is_randomized() -> None:
    nobody = Access(tuple(f"https://127.0.0.{number}:1" for number in (1, 2, 3)), verify=False)
    orders = set()
    for _ in range(50):
        async with open_client(nobody) as client:
            with pytest.raises(Unavailable) as refused:
                await client.list(Pod)
        orders.add("".join(re.findall(r"https://127\.0\.0\.(\d)", refused.value.message)))
    assert orders == {"123", "132"}


async def test_replaced_master_is_skipped_and_reported_only_as_a_last_resort(api, tmp_path):
    replaced = api_server.ReplacedMaster()
    with api_server.serving(replaced) as old:
        with api_server.serving(api) as working:
            access = load([write_kubeconfig(tmp_path / "config", [old, working])])
            async with open_client(access) as client:
                await client.create(pod("a"))
                assert (await client.get(Pod, "default", "a")).metadata.name == "a"
        assert len(replaced.requests) == 1
        async with open_client(access) as client:
            with pytest.raises(MasterReplaced, match="master m2 was replaced"):
                await client.create(pod("b"))
