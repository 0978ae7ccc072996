from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Status
from orchestr8.api.pods.pod import ContainerState, ContainerStateWaiting, ContainerStatus, Pod
from orchestr8.errors import BadRequest, NotFound, Unavailable
from orchestr8.master.apiserver.messages import HttpError, Query, Request, SocketResponse
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs.streams.commands import execute as execute_
from orchestr8.master.apiserver.verbs.streams.logs import logs
from orchestr8.rpc.methods.workers import ExecParams, LogParams
from tests.support.apiserver.fakes import FakeSocket, FakeWorker, deps, state_with
from tests.support.apiserver.streams.commands import pod

V5, V4 = "v5.channel.k8s.io", "v4.channel.k8s.io"


def target(subresource: str, name: str = "p") -> ResourceTarget:
    return ResourceTarget(kinds.by_name("Pod"), "x", name, subresource)


async def read_log(worker: FakeWorker, query: str = "", of: Pod | None = None) -> bytes:
    request = Request("GET", "/", Query.parse(query))
    answer = await logs(deps(state_with(of or pod()), worker), target("log"), request)
    assert answer.content_type.startswith("text/plain")
    written: list[bytes] = []

    async def send(data: bytes) -> None:
        written.append(data)

    await answer.run(send)
    return b"".join(written)


def exec_request(query: str = "command=ls&stdout=true", offered: str = f"{V5}, {V4}", upgrade: bool = True) -> Request:
    headers = {"sec-websocket-protocol": offered} if offered else {}
    return Request("GET", "/", Query.parse(query), headers, upgrade=upgrade)


async def execute(worker: FakeWorker, socket: FakeSocket, query: str = "command=ls&stdout=true&stdin=true") -> Any:
    """Return the status sent on channel 3, or None. The socket records every message to the client."""
    answer = await execute_(deps(state_with(pod()), worker), target("exec"), exec_request(query))
    await answer.run(socket)
    assert worker.closed
    final = [message[1:] for message in socket.received if message[:1] == b"\x03"]
    return json.loads(final[0]) if final else None


# -- logs ------------------------------------------------------------------------------------------


async def test_logs_are_relayed_from_the_worker() -> None:
    worker = FakeWorker(b"one\n", b"two\n")
    assert await read_log(worker) == b"one\ntwo\n"
    assert worker.closed


@pytest.mark.conformance("Pods, logs from websockets")
async def test_logs_can_be_read_over_a_websocket() -> None:
    worker, socket = FakeWorker(b"one\n", b"two\n"), FakeSocket()
    request = Request("GET", "/", Query.parse(""), {"sec-websocket-protocol": "binary.k8s.io"}, upgrade=True)
    answer = await logs(deps(state_with(pod()), worker), target("log"), request)
    assert isinstance(answer, SocketResponse) and answer.subprotocol == "binary.k8s.io"
    await answer.run(socket)
    assert socket.received == [b"one\n", b"two\n"] and worker.closed


async def test_every_parameter_of_a_log_reaches_the_worker() -> None:
    worker = FakeWorker()
    query = "follow=true&tailLines=5&sinceSeconds=60&previous=true&timestamps=true&limitBytes=99&container=main"
    await read_log(worker, query)
    ((node, method, params),) = worker.opened
    assert (node, method) == ("w1", "pod.logs")
    assert params == LogParams(
        uid="u-1",
        container="main",
        follow=True,
        tail_lines=5,
        since_seconds=60,
        since_time=None,
        previous=True,
        timestamps=True,
        limit_bytes=99,
    )
    assert params.keys() == set(LogParams.__annotations__)


async def test_stale_log_request_for_an_unknown_pod_is_not_found() -> None:
    request = Request("GET", "/", Query.parse("resourceVersion=0"))
    with pytest.raises(NotFound):
        await logs(deps(state_with(), FakeWorker()), target("log"), request)


async def test_since_time_reaches_the_worker() -> None:
    worker = FakeWorker()
    await read_log(worker, "sinceTime=2026-02-02T12:00:00Z")
    assert worker.opened[0][2]["since_time"] == "2026-02-02T12:00:00Z"


@pytest.mark.parametrize(
    ("of", "query", "message"),
    [
        (pod("a", "b"), "", r"a container name must be specified for pod p, choose one of: \[a b\]"),
        (pod("a"), "container=z", "container z is not valid for pod p"),
        (pod("a"), "tailLines=-1", "tailLines=-1"),
        (pod("a"), "follow=perhaps", "follow=perhaps"),
        (pod("a"), "sinceSeconds=1&sinceTime=2026-02-02T12:00:00Z", "at most one of sinceTime and sinceSeconds"),
        (pod("a", node=None), "", "does not have a host assigned"),
        (pod("a", statuses=()), "", 'container "a" in pod "p" is waiting to start: ContainerCreating'),
        (pod("a", statuses=(), phase="Failed"), "", "is not available: the pod's phase is Failed"),
        (
            pod(
                "a",
                statuses=(
                    ContainerStatus(
                        name="a", state=ContainerState(waiting=ContainerStateWaiting(reason="ImagePullBackOff"))
                    ),
                ),
            ),
            "",
            'container "a" in pod "p" is waiting to start: ImagePullBackOff',
        ),
    ],
)
async def test_invalid_log_request_is_rejected_with_a_reason(of: Pod, query: str, message: str) -> None:
    worker = FakeWorker()
    with pytest.raises(BadRequest, match=message):
        await read_log(worker, query, of)
    assert worker.opened == []


async def test_the_default_container_can_be_named_by_annotation() -> None:
    worker = FakeWorker()
    await read_log(worker, "", pod("a", "b", annotations={"kubectl.kubernetes.io/default-container": "b"}))
    assert worker.opened[0][2]["container"] == "b"


async def test_container_in_crash_loop_backoff_still_has_logs() -> None:
    waiting = ContainerState(waiting=ContainerStateWaiting(reason="CrashLoopBackOff"))
    restarted = ContainerStatus(name="main", restart_count=3, state=waiting)
    assert await read_log(FakeWorker(b"boom\n"), "", pod(statuses=(restarted,))) == b"boom\n"


async def test_logs_of_a_missing_pod_are_not_found() -> None:
    with pytest.raises(NotFound, match='pods "q" not found'):
        await logs(deps(state_with(pod()), FakeWorker()), target("log", "q"), Request("GET", "/"))


async def test_worker_error_is_returned_to_the_client() -> None:
    worker = FakeWorker(failure=BadRequest("previous terminated container 'main' in pod 'p' not found"))
    with pytest.raises(BadRequest, match="previous terminated container"):
        await read_log(worker, "previous=true")


# -- exec ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("offered", "chosen"), [(f"{V5}, {V4}", V5), (f"{V4}, {V5}", V5), (V4, V4), ("", "")])
async def test_newest_common_subprotocol_is_chosen(offered: str, chosen: str) -> None:
    answer = await execute_(deps(state_with(pod()), FakeWorker()), target("exec"), exec_request(offered=offered))
    assert answer.subprotocol == chosen


@pytest.mark.parametrize(
    ("request_", "message"),
    [
        (exec_request(upgrade=False), "exec requires a WebSocket"),
        (exec_request(offered="v1.channel.k8s.io"), "v1.channel.k8s.io is supported"),
        (exec_request("stdout=true"), "at least 1 command"),
        (exec_request("command=ls"), "at least one of stdin, stdout, stderr"),
        (exec_request("command=ls&stdout=true&container=z"), "container z is not valid for pod p"),
    ],
)
async def test_invalid_exec_request_is_rejected(request_: Request, message: str) -> None:
    with pytest.raises((BadRequest, HttpError), match=message):
        await execute_(deps(state_with(pod()), FakeWorker()), target("exec"), request_)


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
async def test_a_completed_pod_runs_no_commands(phase: str) -> None:
    with pytest.raises(BadRequest, match=f"completed pod; current phase is {phase}"):
        await execute_(deps(state_with(pod(phase=phase)), FakeWorker()), target("exec"), exec_request())


async def test_every_parameter_of_an_exec_reaches_the_worker() -> None:
    worker = FakeWorker({"exit_code": 0})
    await execute(worker, FakeSocket(), "command=sh&command=-c&command=ls&stdin=1&stdout=1&stderr=0&tty=true")
    ((node, method, params),) = worker.opened
    assert (node, method) == ("w1", "pod.exec")
    assert msgspec.convert(params, ExecParams) == ExecParams(
        uid="u-1", container="main", command=("sh", "-c", "ls"), stdin=True, stdout=True, stderr=False, tty=True
    )


async def test_output_uses_its_channels_and_the_status_uses_channel_3() -> None:
    out, err = {"channel": "stdout", "data": b"out"}, {"channel": "stderr", "data": b"err"}
    socket = FakeSocket()
    status = await execute(FakeWorker(out, err, {"exit_code": 0}), socket)
    assert socket.received[:2] == [b"\x01out", b"\x02err"]
    assert socket.received[2][:1] == b"\x03"
    assert len(socket.received) == 3
    assert (status["kind"], status["status"]) == ("Status", "Success")


FAILED = b"command terminated with non-zero exit code: exit status 3"


@pytest.mark.parametrize(
    ("protocol", "code", "typed", "received"),
    [
        ("channel.k8s.io", 0, b"\x00in", [b"\x01out"]),
        ("channel.k8s.io", 3, b"\x00in", [b"\x01out", b"\x03" + FAILED]),
        ("", 3, b"\x00in", [b"\x01out", b"\x03" + FAILED]),
        ("base64.channel.k8s.io", 0, b"0aW4=", [b"1b3V0"]),
        ("base64.channel.k8s.io", 3, b"0aW4=", [b"1b3V0", b"3" + b64encode(FAILED)]),
        ("v4.base64.channel.k8s.io", 0, b"0aW4=", [b"1b3V0", b"3" + b64encode(codec.encode(Status(status="Success")))]),
    ],
)
async def test_older_and_base64_subprotocols_are_supported(
    protocol: str, code: int, typed: bytes, received: list[bytes]
) -> None:
    worker, socket = FakeWorker({"channel": "stdout", "data": b"out"}, quiet=True), FakeSocket(typed)
    worker.replies["channel"] = {"exit_code": code}
    answer = await execute_(deps(state_with(pod()), worker), target("exec"), exec_request(offered=protocol))
    await answer.run(socket)
    assert (answer.subprotocol, socket.received, worker.received) == (
        protocol,
        received,
        [{"channel": "stdin", "data": b"in"}],
    )


async def test_invalid_base64_input_terminates_the_exec_with_an_error() -> None:
    socket, request = FakeSocket(b"0a"), exec_request(offered="base64.channel.k8s.io")
    answer = await execute_(deps(state_with(pod()), FakeWorker(quiet=True)), target("exec"), request)
    await answer.run(socket)
    assert socket.received[0][:1] == b"3" and b"not base64" in b64decode(socket.received[0][1:])


async def test_logs_support_the_base64_subprotocol() -> None:
    socket = FakeSocket()
    request = Request("GET", "/", Query.parse(""), {"sec-websocket-protocol": "base64.binary.k8s.io"}, upgrade=True)
    answer = await logs(deps(state_with(pod()), FakeWorker(b"one\n")), target("log"), request)
    assert isinstance(answer, SocketResponse)
    await answer.run(socket)
    assert socket.received == [b"b25lCg=="]


async def test_failed_command_reports_its_exit_code_as_a_cause() -> None:
    status = await execute(FakeWorker({"exit_code": 3}), FakeSocket())
    assert (status["status"], status["reason"]) == ("Failure", "NonZeroExitCode")
    assert status["details"]["causes"] == [{"reason": "ExitCode", "message": "3"}]


@pytest.mark.parametrize(
    ("worker", "reason", "message"),
    [
        ("error", "InternalError", "no such file: lss"),
        ("cut", "InternalError", "the worker closed the stream before the command finished"),
        ("unavailable", "ServiceUnavailable", "node w1 is not connected"),
    ],
)
async def test_a_command_that_cannot_run_says_why(worker: str, reason: str, message: str) -> None:
    workers: dict[str, Callable[[], FakeWorker]] = {
        "error": lambda: FakeWorker({"error": "no such file: lss"}),
        "cut": FakeWorker,
        "unavailable": lambda: FakeWorker(failure=Unavailable("node w1 is not connected to any master")),
    }
    status = await execute(workers[worker](), FakeSocket())
    assert (status["status"], status["reason"]) == ("Failure", reason)
    assert message in status["message"]


async def test_stdin_resize_and_eof_reach_the_worker() -> None:
    worker = FakeWorker(quiet=True)
    worker.replies["stdin_closed"] = {"exit_code": 0}
    socket = FakeSocket(b"\x00hello", b"\x00", b'\x04{"\xff":1}', b'\x04{"Width":80,"Height":24}', b"\xff\x00")
    status = await execute(worker, socket)
    assert worker.received == [{"channel": "stdin", "data": b"hello"}, {"resize": (80, 24)}, {"stdin_closed": True}]
    assert status["status"] == "Success"


async def test_invalid_client_messages_are_ignored() -> None:
    worker = FakeWorker(quiet=True)
    worker.replies["stdin_closed"] = {"exit_code": 0}
    socket = FakeSocket(b"", b"\x04junk", b'\x04{"Width":"wide"}', b"\x01not yours", b"\xff\x01", b"\x09?", b"\xff\x00")
    await execute(worker, socket)
    assert worker.received == [{"stdin_closed": True}]


async def test_client_disconnect_terminates_the_exec_silently() -> None:
    socket = FakeSocket(b"\x00hello", stays=False)
    assert await execute(FakeWorker(quiet=True), socket) is None
    assert socket.received == []


async def test_failed_send_to_the_client_terminates_the_exec() -> None:
    assert await execute(FakeWorker({"channel": "stdout", "data": b"out"}, quiet=True), FakeSocket(gone=True)) is None
