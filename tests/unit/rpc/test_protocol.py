"""Byte-level tests of the RPC protocol: two state machines back to back, and one against explicit frames."""

import contextlib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.errors import Conflict, LocalProtocolError, RemoteProtocolError
from orchestr8.rpc import frame as wire
from orchestr8.rpc.frame import PING, encode
from orchestr8.rpc.protocol import RpcProtocol


def carry(source: RpcProtocol, target: RpcProtocol):
    return target.receive(source.data_to_send(10**9))


def test_response_has_the_id_of_its_call():
    client, server = RpcProtocol(), RpcProtocol()
    number = client.call("echo", {"a": 1}, 5)
    (called,) = carry(client, server)
    assert called == wire.CallReceived(-number, "echo", {"a": 1}, 5)
    server.answer(called.id, "yes")
    assert carry(server, client) == [wire.ResultReceived(number, "yes")]


def test_stream_limit_is_announced_once_and_before_a_peer_of_0_3_would_stop():
    client, server, announced = RpcProtocol(), RpcProtocol(), {}
    for opened in range(1, limits.RPC_STREAMS_PER_CONNECTION + 1):
        client.open("tail", None)
        carry(client, server)
        if sent := server.data_to_send(10**9):
            announced[opened] = bytes(sent)
    assert not client.may_open
    assert announced == {33: encode([PING, 0, limits.RPC_STREAMS_PER_CONNECTION])}


def test_both_sides_can_use_the_same_ids():
    client, server = RpcProtocol(), RpcProtocol()
    client_id, server_id = client.call("a", None, 1), server.call("b", None, 1)
    assert client_id == server_id == 1
    (called_there,) = carry(client, server)
    (called_here,) = carry(server, client)
    server.answer(called_there.id, "to here")
    client.fail(called_here.id, Conflict("to there"))
    assert carry(server, client) == [wire.ResultReceived(1, "to here")]
    (failed,) = carry(client, server)
    assert (failed.id, failed.error.code) == (1, "Conflict")


def test_response_that_crosses_its_cancel_is_dropped():
    client, server = RpcProtocol(), RpcProtocol()
    number = client.call("slow", None, 5)
    (called,) = carry(client, server)
    server.answer(called.id, "late")
    client.cancel(number)
    assert carry(server, client) == []
    assert carry(client, server) == []


def test_messages_that_cross_a_cancel_are_dropped():
    client, server = RpcProtocol(), RpcProtocol()
    number = client.open("tail", None)
    (opened,) = carry(client, server)
    server.send(opened.id, "line")
    client.cancel(number)
    assert carry(server, client) == []
    assert carry(client, server) == [wire.CancelReceived(opened.id)]
    server.answer(opened.id, None)
    assert server.data_to_send() == b""


def test_queued_frames_are_sent_in_one_write():
    client, server = RpcProtocol(), RpcProtocol()
    for _ in range(100):
        client.call("x", None, 1)
    assert len(server.receive(client.data_to_send())) == 100
    assert client.data_to_send() == b""


def test_call_counts_as_sent_only_once_its_bytes_are_taken():
    client = RpcProtocol()
    first = client.call("a", None, 1)
    client.data_to_send()
    second = client.call("b", None, 1)
    assert client.was_sent(first)
    assert not client.was_sent(second)


def test_stream_closes_one_direction_at_a_time():
    client, server = RpcProtocol(), RpcProtocol()
    number = client.open("copy", None)
    (opened,) = carry(client, server)
    client.send(number, 1)
    client.send_eof(number)
    assert carry(client, server) == [wire.MessageReceived(opened.id, 1, 8), wire.EofReceived(opened.id)]
    server.send(opened.id, 2)
    server.answer(opened.id, None)
    assert carry(server, client) == [wire.MessageReceived(number, 2, 8), wire.ResultReceived(number, None)]
    with pytest.raises(LocalProtocolError, match="has ended"):
        client.send(number, 3)


def test_sending_after_eof_is_a_local_error():
    client = RpcProtocol()
    number = client.open("copy", None)
    client.send_eof(number)
    with pytest.raises(LocalProtocolError, match="closed our half"):
        client.send(number, 1)


def test_sending_into_a_closed_window_fails_until_a_grant():
    client, server = RpcProtocol(), RpcProtocol()
    number = client.open("copy", None)
    for _ in range(limits.RPC_STREAM_WINDOW_MESSAGES):
        client.send(number, 1)
    assert not client.may_send(number)
    with pytest.raises(LocalProtocolError, match="window is closed"):
        client.send(number, 1)
    opened, *messages = carry(client, server)
    for message in messages[: limits.RPC_STREAM_WINDOW_MESSAGES // 2]:
        server.acknowledge(opened.id, message.size)
    assert carry(server, client) == [wire.GrantReceived(number)]
    assert client.may_send(number)


# -- protocol violations ---------------------------------------------------------------------------------------------

OPENED = [[wire.STREAM, 1, "s", None]]
CALLED = [[wire.CALL, 1, "c", None, 1]]
FAULTS = {
    "not a list": [7],
    "empty list": [[]],
    "kind is a bool": [[True, 1, "c", None, 1]],
    "kind is not known": [[99, 1]],
    "id is text": [[wire.CALL, "1", "c", None, 1]],
    "too few items": [[wire.CALL, 1, "c"]],
    "method is bytes": [[wire.CALL, 1, b"c", None, 1]],
    "deadline is negative": [[wire.CALL, 1, "c", None, -1]],
    "deadline is too long": [[wire.CALL, 1, "c", None, 1e9]],
    "deadline is not a number": [[wire.CALL, 1, "c", None, float("nan")]],
    "id is of the other side": [[wire.CALL, -1, "c", None, 1]],
    "id is zero": [[wire.CALL, 0, "c", None, 1]],
    "id is used twice": CALLED * 2,
    "ids go back": [[wire.CALL, 2, "c", None, 1], *CALLED],
    "answer to what was never asked": [[wire.RESULT, -1, None]],
    "answer to its own call": [*CALLED, [wire.RESULT, 1, None]],
    "cancel of what was never asked": [[wire.CANCEL, 1]],
    "cancel of what it was asked": [[wire.CANCEL, -1]],
    "message for what was never opened": [[wire.MESSAGE, 1, None]],
    "message on a call": [*CALLED, [wire.MESSAGE, 1, None]],
    "message after its end": [*OPENED, [wire.EOF, 1], [wire.MESSAGE, 1, None]],
    "end after its end": [*OPENED, [wire.EOF, 1], [wire.EOF, 1]],
    "more messages than the window": [*OPENED, *[[wire.MESSAGE, 1, None]] * (limits.RPC_STREAM_WINDOW_MESSAGES + 1)],
    "more bytes than the window": [*OPENED, *[[wire.MESSAGE, 1, bytes(limits.MIB)]] * 2],
    "grant without need": [*OPENED, [wire.GRANT, 1, 1, 0]],
    "grant of less than nothing": [*OPENED, [wire.GRANT, 1, -1, 0]],
    "grant that is no number": [*OPENED, [wire.GRANT, 1, None, 0]],
    "fault without text": [[wire.GOODBYE, 0, 1, 2, 3]],
    "more calls than allowed": [[wire.CALL, n, "c", None, 1] for n in range(1, limits.RPC_CALLS_IN_FLIGHT + 2)],
    "more streams than allowed": [[wire.STREAM, n, "s", None] for n in range(1, limits.RPC_STREAMS_PER_CONNECTION + 2)],
    "pings without reading": [[wire.PING, 0]] * (limits.RPC_CONTROL_BYTES // 6),
}


@pytest.mark.parametrize("frames", FAULTS.values(), ids=FAULTS.keys())
def test_protocol_violation_is_a_remote_error(frames):
    with pytest.raises(RemoteProtocolError):
        RpcProtocol().receive(b"".join(encode(frame) for frame in frames))


def test_eof_inside_a_frame_is_a_remote_error():
    client = RpcProtocol()
    client.receive(encode([wire.PING, 0])[:-1])
    with pytest.raises(RemoteProtocolError, match="inside a frame"):
        client.receive_end()


def test_extra_items_from_a_newer_peer_are_ignored():
    (event,) = RpcProtocol().receive(encode([wire.CALL, 1, "c", None, 1, "new", {"too": 1}]))
    assert event == wire.CallReceived(-1, "c", None, 1)


def test_an_error_code_of_a_newer_peer_stays_readable():
    client = RpcProtocol()
    number = client.call("x", None, 1)
    (failed,) = client.receive(encode([wire.FAULT, -number, "NewCode", "what happened", {}]))
    assert str(failed.error) == "NewCode: what happened"


def test_peer_cannot_raise_local_protocol_error():
    client = RpcProtocol()
    number = client.call("x", None, 1)
    (failed,) = client.receive(encode([wire.FAULT, -number, "LocalProtocolError", "bug", {}]))
    assert not isinstance(failed.error, LocalProtocolError)


kinds = st.sampled_from([wire.CALL, wire.STREAM, wire.RESULT, wire.CANCEL, wire.MESSAGE, wire.EOF, wire.GRANT, 9, 10])
frames = st.tuples(kinds, st.integers(-4, 4), st.sampled_from(["m", None, 1]), st.integers(0, 3), st.integers(0, 3))


@settings(max_examples=300)
@given(st.lists(frames, max_size=12))
def test_arbitrary_frames_raise_only_remote_protocol_error(sequence):
    client = RpcProtocol()
    client.call("mine", None, 1)
    client.open("mine", None)
    with contextlib.suppress(RemoteProtocolError):
        client.receive(b"".join(encode(list(frame)) for frame in sequence))


verbs = st.lists(
    st.tuples(st.booleans(), st.sampled_from(["open", "send", "eof", "read", "end", "carry"])), max_size=60
)


@settings(max_examples=300)
@given(verbs)
def test_valid_traffic_never_causes_a_protocol_error(steps):
    """Messages must arrive in order and at most once, for any valid sequence of operations and crossing frames."""
    sides = (RpcProtocol(), RpcProtocol())
    unread: tuple[list, list] = ([], [])
    sent: tuple[dict, dict] = ({}, {})
    received: tuple[dict, dict] = ({}, {})
    eof: set = set()

    def deliver(to: int) -> None:
        for event in carry(sides[1 - to], sides[to]):
            if isinstance(event, wire.MessageReceived):
                unread[to].append(event)
                received[to].setdefault(event.id, []).append(event.value)

    for first, verb in steps:
        me = int(first)
        side = sides[me]
        streams = list(side._streams)
        number = streams[-1] if streams else None
        if verb == "open" and side.may_open:
            side.open("s", None)
        elif verb == "carry":
            deliver(me)
        elif verb == "read" and unread[me]:
            event = unread[me].pop(0)
            side.acknowledge(event.id, event.size)
        elif number is None:
            continue
        elif verb == "send" and side.may_send(number) and (me, number) not in eof:
            so_far = sent[me].setdefault(number, [])
            so_far.append(len(so_far))
            side.send(number, so_far[-1])
        elif verb == "eof" and (me, number) not in eof:
            eof.add((me, number))
            side.send_eof(number)
        elif verb == "end" and number < 0:
            side.answer(number, None)
        elif verb == "end":
            side.cancel(number)
    deliver(0)
    deliver(1)
    for to in (0, 1):
        for number, values in received[to].items():
            assert values == sent[1 - to][-number][: len(values)]
