"""A heartbeat that queues behind a transfer, or at the only master, does not end the session."""

from __future__ import annotations

import contextlib
from unittest.mock import Mock

import pytest
import trio

from orchestr8.rpc.tcp_state import TcpState
from orchestr8.worker.agent.masters.session import Session


async def check_late_response(masters, sent, received, delay_seconds, is_kept):
    async def respond_late(connection):
        await trio.sleep(delay_seconds)

    session = Mock(_send_heartbeat=respond_late, _patience_seconds=0, _book=Mock(reported=masters))
    connection = Mock(tcp_state=Mock(side_effect=[TcpState(2**32 - 2, 0, 0), TcpState(sent - 2, received, 0)]))
    with contextlib.nullcontext() if is_kept else pytest.raises(trio.TooSlowError):
        await Session._send_heartbeat_in_time(session, connection)


@pytest.mark.parametrize(
    ("sent", "received", "delay_seconds", "is_kept"),
    [(500, 250, 5, True), (500, 250, 60, False), (500, 0, 5, False), (4, 4, 5, False)],
)
async def test_only_a_transfer_excuses_one_of_several_masters(autojump_clock, sent, received, delay_seconds, is_kept):
    await check_late_response(["10.0.0.1:7443", "10.0.0.2:7443"], sent, received, delay_seconds, is_kept)


@pytest.mark.parametrize(("received", "delay_seconds", "is_kept"), [(1, 5, True), (1, 60, False), (0, 5, False)])
async def test_an_acknowledgement_excuses_the_only_master(autojump_clock, received, delay_seconds, is_kept):
    await check_late_response(["10.0.0.1:7443"], 4, received, delay_seconds, is_kept)
