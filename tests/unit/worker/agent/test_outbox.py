"""Tests that the outbox sends each update once, in batches, and resends it after it was overwritten."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.api.core.events import EventSubject, PurgedData
from orchestr8.errors import Unavailable
from orchestr8.worker.agent.outbox import EVENTS_KEPT, Outbox, PodName

WEB = PodName("default", "web", "uid-web")


class Master:
    """A master that records calls, after failing the first ``failures`` of them with Unavailable."""

    def __init__(self, failures: int = 0) -> None:
        self.calls: list[tuple[float, str, dict[str, Any]]] = []
        self.failures = failures

    async def call(self, method: str, params: Any = None) -> Any:
        await trio.sleep(0.01)
        if self.failures:
            self.failures -= 1
            raise Unavailable("no quorum")
        self.calls.append((trio.current_time(), method, params))
        return {"refused": []}

    def statuses(self) -> list[bytes]:
        return [
            item["status"] for _, method, params in self.calls if method == "node.status" for item in params["pods"]
        ]


async def sending(outbox: Outbox, master: Master, seconds: float) -> None:
    with trio.move_on_after(seconds):
        await outbox.send(master)


async def test_only_the_newest_status_of_a_pod_is_sent(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master()
    for text in (b"1", b"2", b"3"):
        outbox.pod_status(WEB, text)
    await sending(outbox, master, 1)
    assert master.statuses() == [b"3"]
    outbox.pod_status(WEB, b"3")
    await sending(outbox, master, 1)
    assert master.statuses() == [b"3"], "nothing was new"


async def test_failed_updates_are_resent_in_the_next_session(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master(failures=1)
    outbox.pod_status(WEB, b"1")
    outbox.finished(PodName("default", "old", "uid-old"))
    with pytest.raises(Unavailable):
        await outbox.send(master)
    await sending(outbox, master, 1)
    assert master.statuses() == [b"1"]
    assert master.calls[0][2]["finished"] == ({"namespace": "default", "name": "old", "uid": "uid-old"},)


async def test_a_change_during_a_call_is_sent_after_it(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master()
    outbox.pod_status(WEB, b"1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sending, outbox, master, 1)
        await trio.sleep(0.005)
        outbox.pod_status(WEB, b"2")
    assert master.statuses() == [b"1", b"2"]


async def test_resend_requested_during_a_call_is_sent_after_it(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master()
    outbox.pod_status(WEB, b"1")
    outbox.node_status(b"ready")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sending, outbox, master, 1)
        await trio.sleep(0.005)
        outbox.resend(WEB)
        outbox.node_status(b"ready")
        assert not outbox.is_empty
    assert master.statuses() == [b"1", b"1"]
    assert [params["node_status"] for _, _, params in master.calls] == [b"ready", b"ready"]
    assert outbox.is_empty


async def test_batches_are_bounded_and_paced_except_for_urgent_updates(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master()
    for index in range(limits.STATUS_BATCH_PODS + 1):
        outbox.pod_status(PodName("default", f"p{index}", f"u{index}"), b"x")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sending, outbox, master, 1)
        await trio.sleep(0.5)
        outbox.pod_status(WEB, b"1")
        await trio.sleep(0.02)
        outbox.pod_status(WEB, b"2", urgent=True)
        await trio.sleep(0.02)
        assert master.statuses()[-1] == b"2"
    assert [len(params["pods"]) for _, _, params in master.calls[:2]] == [limits.STATUS_BATCH_PODS, 1]
    assert master.calls[1][0] - master.calls[0][0] >= limits.STATUS_BATCH_SECONDS * 0.9


async def test_statuses_are_resent_for_a_new_session_and_on_request(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master()
    outbox.pod_status(WEB, b"1")
    await sending(outbox, master, 1)
    outbox.resend_all()
    await sending(outbox, master, 1)
    outbox.resend(WEB)
    outbox.resend(PodName("default", "unknown", "u"))
    await sending(outbox, master, 1)
    assert master.statuses() == [b"1"] * 3


async def test_events_are_bounded_while_no_master_is_connected(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), Master()
    for index in range(EVENTS_KEPT + 50):
        outbox.event(EventSubject("Pod", "web"), "Normal", "Started", str(index))
    await sending(outbox, master, 60)
    messages = [
        event["message"] for _, method, params in master.calls if method == "node.events" for event in params["events"]
    ]
    assert messages == [str(index) for index in range(50, EVENTS_KEPT + 50)]


async def test_only_the_event_of_a_purge_survives_a_failed_request(autojump_clock: MockClock) -> None:
    outbox, master, node = Outbox(), Master(failures=1), EventSubject("Node", "w1")
    outbox.event(node, "Normal", "DataPurged", "purge", PurgedData("trash", "trash-1", "shop", "data"))
    outbox.event(node, "Normal", "Started", "lost")
    await sending(outbox, master, 60)
    await sending(outbox, master, 60)
    assert [event["message"] for _, _, params in master.calls for event in params["events"]] == ["purge"]


async def test_a_flood_of_events_does_not_displace_those_of_another_namespace(autojump_clock: MockClock) -> None:
    outbox, master = Outbox(), AsyncMock()
    for namespace in ("quiet", *["noisy"] * (EVENTS_KEPT + 5)):
        outbox.event(EventSubject("Pod", "web", namespace), "Warning", "Failed", "")
    with trio.move_on_after(60):
        await outbox.send(master)
    sent = [event["regarding"]["namespace"] for call in master.call.call_args_list for event in call.args[1]["events"]]
    assert (sent[0], len(sent)) == ("quiet", EVENTS_KEPT)
