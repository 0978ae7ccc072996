"""Tests of the API on three real masters with a virtual clock, network and disks. Followers serve requests too."""

from __future__ import annotations

import json

import trio

from orchestr8.client.failures import from_response
from orchestr8.errors import MasterReplaced
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import AnyResponse, Query, Request, Response, StreamResponse
from orchestr8.raft.membership.lost_quorum import continue_as_only_voter, read_surviving_copy
from orchestr8.raft.store import ReplicatedStore
from tests.simulation.cluster.world import World, world_of
from tests.support.apiserver.local_api import ADMIN
from tests.support.apiserver.samples import CONFIG_MAPS, config_map


async def _leader(world: World) -> str:
    """Return the leader, once all masters agree and the first namespaces exist."""
    while True:
        stores = [store for store in world.stores() if isinstance(store, ReplicatedStore)]
        leaders = {store.status().leader for store in stores}
        settled = all(store.view().stored("Namespace", "", "default") is not None for store in stores)
        if settled and len(leaders) == 1 and None not in leaders:
            return str(leaders.pop())
        await trio.sleep(0.1)


async def _ask(api: ApiHandler, method: str, path: str, body: object = None) -> AnyResponse:
    bare, _, query = path.partition("?")
    data = json.dumps(body).encode() if body is not None else b""
    return await api.handle(Request(method, bare, Query.parse(query), body=data, certificate=ADMIN))


async def test_a_write_on_a_follower_is_read_on_every_master_at_once(autojump_clock: object) -> None:
    async with world_of(seed=11, masters=3, workers=0) as world:
        leader = await _leader(world)
        apis = {name: ApiHandler(_deps(world, name)) for name in world.masters}
        followers = [name for name in apis if name != leader]
        made = await _ask(apis[followers[0]], "POST", CONFIG_MAPS, config_map("c"))
        assert isinstance(made, Response) and made.status == 201
        for name in apis:
            read = await _ask(apis[name], "GET", f"{CONFIG_MAPS}/c")
            assert isinstance(read, Response) and read.status == 200 and read.body == made.body


async def test_masters_share_a_quota_exactly(autojump_clock: object) -> None:
    async with world_of(seed=14, masters=3, workers=0) as world:
        await _leader(world)
        apis = [ApiHandler(_deps(world, name)) for name in world.masters]
        spec = {"hard": {"secrets": "5"}}
        body = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": spec}
        await _ask(apis[0], "POST", CONFIG_MAPS.replace("configmaps", "resourcequotas"), body)
        secrets = CONFIG_MAPS.replace("configmaps", "secrets")
        codes: list[int] = []

        async def create(number: int) -> None:
            secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"s{number}"}}
            answer = await _ask(apis[number % 3], "POST", secrets, secret)
            assert isinstance(answer, Response)
            codes.append(answer.status)

        async with trio.open_nursery() as nursery:
            for number in range(12):
                nursery.start_soon(create, number)
        assert sorted(codes) == [201] * 5 + [403] * 7


async def test_a_watch_on_a_follower_survives_the_loss_of_the_leader(autojump_clock: object) -> None:
    async with world_of(seed=12, masters=3, workers=0) as world:
        leader = await _leader(world)
        apis = {name: ApiHandler(_deps(world, name)) for name in world.masters}
        watcher, writer = (name for name in apis if name != leader)
        seen: list[str] = []
        came = trio.Event()

        async def send(data: bytes) -> None:
            for line in data.splitlines():
                seen.append(json.loads(line)["object"]["metadata"]["name"])
                if seen[-1] == "later":
                    came.set()

        watch = await _ask(
            apis[watcher], "GET", f"{CONFIG_MAPS}?watch=true&fieldSelector=metadata.name!=kube-root-ca.crt"
        )
        assert isinstance(watch, StreamResponse)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch.run, send)
            await _ask(apis[writer], "POST", CONFIG_MAPS, config_map("earlier"))
            await world.masters[leader].kill()
            with trio.fail_after(60):
                made = await _ask(apis[writer], "POST", CONFIG_MAPS, config_map("later"))
                assert isinstance(made, Response) and made.status == 201, made.body
                await came.wait()
            nursery.cancel_scope.cancel()
        assert seen == ["earlier", "later"]


async def test_without_quorum_stale_reads_succeed_and_other_requests_get_503(autojump_clock: object) -> None:
    async with world_of(seed=13, masters=3, workers=0) as world:
        leader = await _leader(world)
        await _ask(ApiHandler(_deps(world, leader)), "POST", CONFIG_MAPS, config_map("c"))
        survivor = next(name for name in world.masters if name != leader)
        api = ApiHandler(_deps(world, survivor))
        await _ask(api, "GET", f"{CONFIG_MAPS}/c")  # a linearizable read, so this master now has the object in memory
        for name in world.masters:
            if name != survivor:
                await world.masters[name].kill()
        await trio.sleep(10)
        old = await _ask(api, "GET", f"{CONFIG_MAPS}/c?resourceVersion=0")
        assert isinstance(old, Response) and old.status == 200
        marks = dict(old.headers)
        assert marks["orchestr8-answered-by"] == survivor and 9 < float(marks["orchestr8-stale-seconds"]) < 11
        gone = await _ask(api, "GET", f"{CONFIG_MAPS}/unknown?resourceVersion=0")
        assert isinstance(gone, Response) and gone.status == 404
        status = await _ask(api, "GET", "/orchestr8/v1/status")
        assert isinstance(status, Response) and json.loads(status.body)["quorum"] is False
        assert 9 < json.loads(status.body)["ageSeconds"] < 11
        others = ", ".join(sorted(world.masters.keys() - {survivor}))
        for method, path, body in (("GET", f"{CONFIG_MAPS}/c", None), ("POST", CONFIG_MAPS, config_map("d"))):
            refused = await _ask(api, method, path, body)
            assert isinstance(refused, Response) and refused.status == 503, refused.body
            output = json.loads(refused.body)["message"]
            assert f"no quorum: {survivor} cannot reach {others}" in output and "orchestr8 master recover" in output


async def test_a_replaced_master_sends_every_client_to_another_master(autojump_clock: object) -> None:
    async with world_of(seed=13, masters=3, workers=0) as world:
        await _leader(world)
        for master in world.masters.values():
            await master.kill()
        disk = world.masters["m1"].disk
        copy = await read_surviving_copy(disk, "m1", world.members)
        await continue_as_only_voter(disk, copy, world.members["m1"], ["m2", "m3"], world.random)
        for name in ("m1", "m2"):
            await world.masters[name].start()
        await trio.sleep(2)
        api = ApiHandler(_deps(world, "m2"))
        for method, path, body in (
            ("POST", CONFIG_MAPS, config_map("c")),
            ("GET", f"{CONFIG_MAPS}?resourceVersion=0", None),
            ("GET", f"{CONFIG_MAPS}?watch=true", None),
            ("GET", "/orchestr8/v1/status", None),
            ("GET", "/readyz", None),
        ):
            refused = await _ask(api, method, path, body)
            assert isinstance(refused, Response) and refused.status == 503
            error = from_response(refused.status, refused.body)
            assert isinstance(error, MasterReplaced) and "Use m1 instead" in error.message
            assert "master recover" not in error.message
        for headers in ({}, {"authorization": "Bearer of-the-newer-cluster"}):
            refused = await api.handle(Request("GET", CONFIG_MAPS, Query.parse(""), headers=headers))
            assert isinstance(refused, Response)
            error = from_response(refused.status, refused.body)
            assert isinstance(error, MasterReplaced) and "m1" not in error.message
        alive = await _ask(api, "GET", "/livez")
        assert isinstance(alive, Response) and alive.status == 200


def _deps(world: World, name: str) -> ApiDeps:
    deps = world.masters[name].deps
    assert deps is not None
    return deps


async def test_concurrent_maximum_size_objects_replicate_to_every_master(autojump_clock: object) -> None:
    async with world_of(seed=15, masters=3, workers=0) as world:
        leader = await _leader(world)
        apis = {name: ApiHandler(_deps(world, name)) for name in world.masters}
        follower = next(api for name, api in apis.items() if name != leader)
        # Two objects just leave space for another in a batch. JSON escaping expands the other two to nearly the limit.
        texts = {"a": "x" * 1_040_000, "b": "\n" * 910_000, "c": "x" * 1_040_000, "d": "\n" * 910_000}
        async with trio.open_nursery() as nursery:
            for name, text in texts.items():
                nursery.start_soon(_ask, follower, "POST", CONFIG_MAPS, config_map(name, text=text))
        for api in apis.values():
            for name, text in texts.items():
                read = await _ask(api, "GET", f"{CONFIG_MAPS}/{name}")
                assert isinstance(read, Response) and json.loads(read.body)["data"] == {"text": text}
