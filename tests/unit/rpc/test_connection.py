from contextlib import suppress

import pytest
import trio

from orchestr8 import limits
from orchestr8.errors import (
    BadRequest,
    Conflict,
    DeadlineExceeded,
    Forbidden,
    LimitExceeded,
    NotFound,
    Orchestr8Error,
    OutcomeUnknown,
    TooManyRequests,
    Unavailable,
)
from orchestr8.rpc.connection import open_connection
from orchestr8.rpc.frame import CALL, encode
from orchestr8.rpc.service import RpcService
from tests.support.rpc.memory import MASTER, NODE, STRANGER, pair
from tests.support.rpc.services import untyped_service


async def echo(peer, params):
    return [peer.name, params]


async def forever(peer, params):
    await trio.sleep_forever()


async def test_a_call_returns_what_the_handler_returns():
    async with pair(untyped_service({"echo": echo})) as (asking, _):
        assert await asking.call("echo", {"data": b"\x00\xff", "n": None}) == ["w1", {"data": b"\x00\xff", "n": None}]


async def test_both_sides_call_over_one_connection():
    async with pair(untyped_service({"echo": echo}), untyped_service({"echo": echo})) as (asking, serving):
        assert await asking.call("echo", 1) == ["w1", 1]
        assert await serving.call("echo", 2) == ["m1", 2]


@pytest.mark.parametrize(
    "error", [Conflict("changed meanwhile"), TooManyRequests("full", 7), NotFound("no such pod")], ids=lambda e: e.code
)
async def test_errors_are_transmitted_by_code_with_their_details(error):
    async def fail(peer, params):
        raise error

    async with pair(untyped_service({"fail": fail})) as (asking, _):
        with pytest.raises(type(error)) as caught:
            await asking.call("fail")
    assert vars(caught.value) == vars(error)


async def test_expected_error_inside_a_handlers_nursery_is_transmitted():
    async def fail(peer, params):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            raise Conflict("changed meanwhile")

    async with pair(untyped_service({"fail": fail})) as (asking, _):
        with pytest.raises(Conflict, match="changed meanwhile"):
            await asking.call("fail")


async def test_params_of_the_wrong_shape_get_bad_request():
    import msgspec

    class Shape(msgspec.Struct):
        name: str

    async def strict(peer, params):
        msgspec.convert(params, Shape)

    async with pair(untyped_service({"strict": strict})) as (asking, _):
        with pytest.raises(BadRequest, match="name"):
            await asking.call("strict", {"name": 3})


async def bug(peer, params, stream=None):
    raise KeyError("oops")


async def test_bug_in_a_handler_fails_only_its_call_or_stream(unexpected_errors):
    async def grouped(peer, params, stream):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(bug, peer, params)

    async def unencodable(peer, params):
        return object()

    service = untyped_service({"bug": bug, "unencodable": unencodable, "echo": echo}, {"grouped": grouped})
    async with pair(service) as (asking, _):
        with pytest.raises(Orchestr8Error, match=r"internal error occurred in bug \(KeyError\)"):
            await asking.call("bug")
        with pytest.raises(Orchestr8Error, match="internal error occurred in unencodable"):
            await asking.call("unencodable")
        with pytest.raises(Orchestr8Error, match=r"internal error occurred in grouped \(KeyError\)"):
            async with asking.stream("grouped") as stream:
                await stream.receive()
        assert (await asking.call("echo", 1))[1] == 1
    assert unexpected_errors.take() == ["bug", "unencodable", "grouped"]


async def test_bug_in_a_critical_handler_propagates_through_the_nursery():
    service = RpcService()
    service.include(untyped_service({"bug": bug}), critical=True)
    with pytest.raises(KeyError):
        async with pair(service) as (asking, _):
            await asking.call("bug")


async def test_unknown_method_is_forbidden():
    async with pair(untyped_service({"echo": echo})) as (asking, _):
        with pytest.raises(Forbidden):
            await asking.call("nothing")


async def test_only_public_methods_work_without_a_certificate():
    async with pair(untyped_service({"echo": echo, "join": echo}, public=["join"]), asker=STRANGER) as (asking, _):
        assert await asking.call("join", 1) == ["", 1]
        with pytest.raises(Forbidden, match="join the cluster first"):
            await asking.call("echo", 1)


async def test_role_not_listed_by_the_service_is_forbidden():
    async with pair(untyped_service({"echo": echo}, roles=["system:masters-internal"])) as (asking, _):
        with pytest.raises(Forbidden, match="w1 may not use echo"):
            await asking.call("echo", 1)


async def test_cancelling_the_caller_cancels_the_handler(autojump_clock):
    cancelled = trio.Event()

    async def slow(peer, params):
        try:
            await trio.sleep_forever()
        finally:
            cancelled.set()

    async with pair(untyped_service({"slow": slow, "echo": echo})) as (asking, _):
        with trio.move_on_after(1):
            await asking.call("slow")
        await cancelled.wait()
        assert await asking.call("echo", 1) == ["w1", 1]


async def test_the_callers_deadline_reaches_the_handler(autojump_clock):
    deadlines = []

    async def look(peer, params):
        deadlines.append(trio.current_effective_deadline() - trio.current_time())

    async with pair(untyped_service({"look": look})) as (asking, _):
        with trio.fail_after(7):
            await asking.call("look")
        await asking.call("look")
    assert deadlines == [7, limits.RPC_CALL_SECONDS_MAX]


async def test_call_without_a_deadline_times_out_at_the_maximum(autojump_clock):
    async with pair(untyped_service({"forever": forever})) as (asking, _):
        with pytest.raises(DeadlineExceeded):
            await asking.call("forever")
        assert trio.current_time() == limits.RPC_CALL_SECONDS_MAX


async def test_a_lost_connection_leaves_the_outcome_of_sent_calls_unknown(autojump_clock):
    async with pair(untyped_service({"forever": forever})) as (asking, serving):
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def cut():
                await trio.sleep(1)
                await serving._transport.aclose()

            with pytest.raises(OutcomeUnknown, match="may have been executed"):
                await asking.call("forever")
        with pytest.raises(Unavailable):
            await asking.call("forever")
        await asking.wait_closed()
        assert isinstance(asking.closed_reason, Unavailable)


async def test_lost_connection_cancels_its_handlers(autojump_clock):
    started, cancelled = trio.Event(), trio.Event()

    async def slow(peer, params):
        started.set()
        try:
            await trio.sleep_forever()
        finally:
            cancelled.set()

    client_end, server_end = trio.testing.memory_stream_pair()
    async with open_connection(server_end, NODE, untyped_service({"slow": slow})):
        async with open_connection(client_end, MASTER, RpcService()) as asking:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(asking.call, "slow")
                await started.wait()
                nursery.cancel_scope.cancel()
        await cancelled.wait()


async def test_unresponsive_peer_is_pinged_and_then_dropped(autojump_clock):
    client_end, _ = trio.testing.memory_stream_pair()
    async with open_connection(client_end, MASTER, RpcService()) as asking:
        await asking.wait_closed()
        assert 30 <= trio.current_time() <= 60
        with pytest.raises(Unavailable, match="has not responded"):
            await asking.call("echo")


async def test_an_idle_connection_stays_alive(autojump_clock):
    async with pair(untyped_service({"echo": echo})) as (asking, _):
        await trio.sleep(3600)
        assert await asking.call("echo", 1) == ["w1", 1]


async def test_calls_above_the_in_flight_limit_are_queued(autojump_clock):
    running = most = 0

    async def count(peer, params):
        nonlocal running, most
        running += 1
        most = max(most, running)
        await trio.sleep(1)
        running -= 1

    async with pair(untyped_service({"count": count})) as (asking, _), trio.open_nursery() as nursery:
        for _ in range(limits.RPC_CALLS_IN_FLIGHT * 2):
            nursery.start_soon(asking.call, "count")
    assert most == limits.RPC_CALLS_IN_FLIGHT
    assert trio.current_time() >= 2


async def test_oversized_value_fails_only_its_own_call():
    async def twice(peer, params):
        return params * 2

    async with pair(untyped_service({"echo": echo, "twice": twice})) as (asking, _):
        with pytest.raises(LimitExceeded):
            await asking.call("echo", bytes(limits.RPC_FRAME_BYTES + 1))
        with pytest.raises(LimitExceeded):
            await asking.call(
                "twice", bytes(limits.RPC_FRAME_BYTES - 100)
            )  # the request fits in a frame, but the response does not
        assert await asking.call("echo", 1) == ["w1", 1]


async def test_stream_messages_go_both_ways_in_order():
    async def upper(peer, params, stream):
        async for word in stream:
            await stream.send(params + word.upper())

    async with pair(untyped_service(streams={"upper": upper})) as (asking, _):
        async with asking.stream("upper", "> ") as stream:
            for word in ("a", "b", "c"):
                await stream.send(word)
            await stream.send_eof()
            assert [message async for message in stream] == ["> A", "> B", "> C"]


async def test_sender_blocks_when_the_message_window_is_full(autojump_clock):
    sent = 0

    async def flood(peer, params, stream):
        nonlocal sent
        while True:
            await stream.send(b"x")
            sent += 1

    async with pair(untyped_service(streams={"flood": flood})) as (asking, _):
        async with asking.stream("flood") as stream:
            await trio.sleep(1)
            assert sent == limits.RPC_STREAM_WINDOW_MESSAGES
            for _ in range(1000):
                await stream.receive()


async def test_bytes_buffered_for_a_slow_reader_are_bounded(autojump_clock):
    sent = 0

    async def flood(peer, params, stream):
        nonlocal sent
        while True:
            await stream.send(bytes(300 * limits.KIB))
            sent += 1

    async with pair(untyped_service(streams={"flood": flood})) as (asking, _):
        async with asking.stream("flood") as stream:
            await trio.sleep(1)
            assert sent == 4
            for _ in range(10):
                await stream.receive()


async def test_an_error_ends_a_stream_after_its_messages():
    async def half(peer, params, stream):
        await stream.send(1)
        raise Conflict("no more")

    async with pair(untyped_service(streams={"half": half})) as (asking, _):
        async with asking.stream("half") as stream:
            assert await stream.receive() == 1
            with pytest.raises(Conflict, match="no more"):
                await stream.receive()
            with pytest.raises(Conflict):
                await stream.send(2)


async def test_lost_connection_fails_stream_senders_and_readers(autojump_clock):
    async def silent(peer, params, stream):
        await trio.sleep_forever()

    async with pair(untyped_service(streams={"silent": silent})) as (asking, serving):
        async with asking.stream("silent") as full, asking.stream("silent") as empty:
            async with trio.open_nursery() as nursery:

                @nursery.start_soon
                async def cut():
                    await trio.sleep(1)
                    await serving._transport.aclose()

                @nursery.start_soon
                async def read():
                    with pytest.raises(Unavailable):
                        await empty.receive()

                with pytest.raises(Unavailable):
                    while True:
                        await full.send(b"x")
            with pytest.raises(Unavailable):
                await empty.send(1)


async def test_lost_connection_stops_a_multi_task_handler_without_crashing(autojump_clock):
    started = trio.Event()

    async def relay(peer, params, stream):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream.receive)  # this task sees an error; the others are cancelled
            started.set()
            await trio.sleep_forever()

    client_end, server_end = trio.testing.memory_stream_pair()
    async with open_connection(server_end, NODE, untyped_service(streams={"relay": relay})) as serving:
        async with open_connection(client_end, MASTER, RpcService()) as asking:
            async with asking.stream("relay"):
                await started.wait()
                await client_end.aclose()
                await serving.wait_closed()
        await trio.sleep(1)
        assert isinstance(serving.closed_reason, Unavailable)


async def test_sending_to_a_finished_handler_raises_broken_resource(autojump_clock):
    async def done(peer, params, stream):
        pass

    async with pair(untyped_service(streams={"done": done})) as (asking, _):
        async with asking.stream("done") as stream:
            with pytest.raises(trio.EndOfChannel):
                await stream.receive()
            with pytest.raises(trio.BrokenResourceError):
                await stream.send(1)


async def test_stream_that_ends_too_early_gets_bad_request():
    async def needs_one(peer, params, stream):
        await stream.receive()

    async with pair(untyped_service(streams={"needs_one": needs_one})) as (asking, _):
        async with asking.stream("needs_one") as stream:
            await stream.send_eof()
            with pytest.raises(BadRequest, match="ended before"):
                await stream.receive()


async def test_leaving_the_block_cancels_the_streams_handler(autojump_clock):
    cancelled = trio.Event()

    async def tail(peer, params, stream):
        try:
            while True:
                await stream.send("line")
                await trio.sleep(1)
        finally:
            cancelled.set()

    async with pair(untyped_service({"echo": echo}, {"tail": tail})) as (asking, _):
        async with asking.stream("tail") as stream:
            await stream.receive()
        await cancelled.wait()
        assert await asking.call("echo", 1) == ["w1", 1]


async def test_streams_above_the_limit_are_queued(autojump_clock):
    async def wait(peer, params, stream):
        await trio.sleep(1)

    async with pair(untyped_service(streams={"wait": wait})) as (asking, _):

        async def use():
            async with asking.stream("wait") as stream:
                assert [message async for message in stream] == []

        async with trio.open_nursery() as nursery:
            for _ in range(limits.RPC_STREAMS_PER_CONNECTION + 1):
                nursery.start_soon(use)
    assert 2 <= trio.current_time() < 3, "all but the last were open at once"


async def test_garbage_closes_the_connection_with_a_reason(autojump_clock):
    client_end, server_end = trio.testing.memory_stream_pair()
    async with open_connection(server_end, NODE, untyped_service({"echo": echo})) as serving:
        async with open_connection(client_end, MASTER, RpcService()) as asking:
            asking._protocol._queue(b"\x00\x00\x00\x03abc")
            asking._wake_writer()
            await asking.wait_closed()
            assert "does not contain exactly one valid msgpack value" in str(asking.closed_reason)
        await serving.wait_closed()


async def test_error_in_the_block_is_raised_unwrapped():
    with pytest.raises(ZeroDivisionError):
        async with pair(RpcService()):
            raise ZeroDivisionError


async def test_cancellation_suppresses_a_simultaneous_error():
    """If both were raised in an exception group, the error would bypass its handler and crash the process."""
    client_end, _ = trio.testing.memory_stream_pair()
    with trio.CancelScope() as scope:
        async with open_connection(client_end, MASTER, RpcService()):
            await trio.testing.wait_all_tasks_blocked()
            scope.cancel()
            raise Forbidden("no member")
    assert scope.cancelled_caught


async def test_peer_that_never_reads_responses_is_disconnected(autojump_clock):
    async def tell(peer, params):
        return bytes(8 * limits.KIB)

    async def flood():
        with suppress(trio.BrokenResourceError):
            for number in range(1, 2_000):
                await client_end.send_all(encode([CALL, number, "tell", None, 0]))

    client_end, server_end = trio.testing.lockstep_stream_pair()
    offered = untyped_service({"tell": tell}, public=["tell"])
    async with trio.open_nursery() as nursery:
        async with open_connection(server_end, STRANGER, offered, limits.RPC_FRAME_BYTES_BEFORE_LOGIN) as serving:
            nursery.start_soon(flood)
            await serving.wait_closed()
            assert "calls at once" in serving.closed_reason.message
            assert serving._protocol.outbox_bytes < 4 * limits.RPC_FRAME_BYTES_BEFORE_LOGIN
