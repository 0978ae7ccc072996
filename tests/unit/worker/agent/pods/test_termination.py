"""Tests that a deleted pod keeps serving until Services stop routing to it."""

from __future__ import annotations

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.meta import ObjectMeta, ObjectReference
from orchestr8.api.network.request_holds import CONFIRM_SECONDS_MAX
from orchestr8.api.network.service import SERVICE_NAME, Endpoint, EndpointConditions, EndpointSlice
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec
from orchestr8.worker.agent.pods import termination
from tests.support.agent.world import container, pod, world

READY = EndpointConditions(ready=True, serving=True, terminating=False)
ENDING = EndpointConditions(ready=False, serving=True, terminating=True)
UNREADY = EndpointConditions(ready=False, serving=False, terminating=False)


def slice_of(conditions: EndpointConditions | None, uid: str = "uid-web") -> EndpointSlice:
    endpoint = Endpoint(addresses=("10.70.1.2",), conditions=conditions, target_ref=ObjectReference(uid=uid))
    return EndpointSlice(
        metadata=ObjectMeta(name="web-1", namespace="default"), address_type="IPv4", endpoints=(endpoint,)
    )


@pytest.mark.parametrize(
    ("slices", "until"),
    [
        ([], 10.0),
        ([slice_of(READY, "uid-other")], 10.0),
        ([slice_of(UNREADY)], 10.0),
        ([slice_of(READY)], 12.0),
        ([slice_of(None)], 12.0),
        ([slice_of(ENDING)], 12.0),
        ([slice_of(ENDING), slice_of(READY)], 12.0),
    ],
)
def test_endpoint_slices_decide_how_long_a_pod_serves(slices: list[EndpointSlice], until: float) -> None:
    assert termination.serves_until(12.0, "uid-web", slices, 10.0) == until


@pytest.mark.parametrize(
    ("mode", "other_service", "blocks"),
    [("ReadWriteOncePod", "db", True), ("ReadWriteOncePod", "web", False), ("ReadWriteOnce", "db", False)],
)
def test_only_a_single_pod_with_an_exclusive_claim_blocks_its_successor(mode, other_service, blocks) -> None:
    claim = PersistentVolumeClaim(spec=PersistentVolumeClaimSpec(access_modes=(mode,)))
    slices = [
        msgspec.structs.replace(part, metadata=ObjectMeta(labels={SERVICE_NAME: service}))
        for part, service in ((slice_of(ENDING), "web"), (slice_of(UNREADY, "uid-other"), other_service))
    ]
    assert termination.blocks_its_successor("uid-web", [claim], slices) == blocks


async def test_terminating_pod_keeps_serving_for_lagging_nodes(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod(containers=(container(script="trap 'exit 0' TERM; serve"),))
        w.cluster.put(web)
        w.cluster.put(slice_of(READY))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.delete(web, w.clock)
        await trio.sleep(0.5)
        assert await w.running("uid-web"), "it is still sent connections"
        w.cluster.put(slice_of(ENDING))
        await trio.sleep(1.0)
        assert await w.running("uid-web"), "another node may still send it connections"
        await w.cluster.until(lambda: w.cluster.finished == ["uid-web"])


async def test_stale_endpoint_delays_termination_only_until_the_deadline(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod(containers=(container(script="trap 'exit 0' TERM; serve"),))
        w.cluster.put(web)
        w.cluster.put(slice_of(READY))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        started = trio.current_time()
        w.cluster.delete(web, w.clock)
        await w.cluster.until(lambda: w.cluster.finished == ["uid-web"])
        assert CONFIRM_SECONDS_MAX <= trio.current_time() - started < CONFIRM_SECONDS_MAX + 1


async def test_second_delete_with_zero_grace_does_not_wait(autojump_clock: MockClock) -> None:
    async with world() as w:
        web = pod()
        w.cluster.put(web)
        w.cluster.put(slice_of(READY))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.delete(web, w.clock)
        started = trio.current_time()
        w.cluster.delete(web, w.clock, grace_seconds=0)
        await w.cluster.until(lambda: w.cluster.finished == ["uid-web"])
        assert trio.current_time() - started < 1
