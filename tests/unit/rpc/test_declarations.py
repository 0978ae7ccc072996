"""Tests of the declared RPC methods: their wire form, their errors, their handlers and their documentation."""

from __future__ import annotations

import re
from functools import reduce

import msgpack
import pytest
import trio

from orchestr8.api.core.events import EventReport, EventSubject
from orchestr8.api.pods.log_lines import LogLine, LogMessage
from orchestr8.backup.restic import messages as restic
from orchestr8.errors import BadRequest, Forbidden, RemoteProtocolError
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.nodes import sessions
from orchestr8.pki import join
from orchestr8.raft import admin, proposer, transport
from orchestr8.rpc.methods import RpcStream, nodes, volumes, workers
from orchestr8.rpc.service import MASTERS, RpcService
from orchestr8.store.command import Result
from orchestr8.upgrade.inbox import UPGRADE_HOST
from orchestr8.upgrade.messages import WritePiece
from tests.support.rpc.memory import MASTER, NODE, STRANGER, pair
from tests.support.rpc.services import untyped_service
from tests.tools.rpc_methods import PAGE, declarations, search_source, text

PARAMS, SENT, RECEIVED = 0, 1, -1
BINDING = re.compile(r"(?:bind_volume_request\(|(?<![\w.`])(?=[\w.]+_by\())([a-z_.]*[A-Z][A-Z_]+)\b")
TOKEN_PARAMS = nodes.TokenParams("shop", "web", "u1", "", 60)
JOIN = {"token_id": "id", "secret": "s", "name": "w1", "role": "worker", "csr_pem": b"csr"}

# The values that release 961f5a10 sends.
WIRE_FORMS = [
    (join.PKI_CA, PARAMS, None, None),
    (join.NODE_JOIN, PARAMS, join.JoinRequest(**JOIN), JOIN),
    (join.NODE_JOIN, PARAMS, join.JoinRequest(**JOIN, address="", held=False), JOIN | {"address": "", "held": False}),
    (
        join.NODE_JOIN,
        RECEIVED,
        join.JoinResponse(b"c", b"a", ()),
        {"certificate_pem": b"c", "ca_pem": b"a", "masters": []},
    ),
    (nodes.NODE_HEARTBEAT, PARAMS, nodes.HeartbeatParams("b", 1), {"boot_id": "b", "sequence": 1}),
    (
        nodes.NODE_HEARTBEAT,
        PARAMS,
        nodes.HeartbeatParams("b", 1, False),
        {"boot_id": "b", "sequence": 1, "leaving": False},
    ),
    (nodes.NODE_STATUS, PARAMS, nodes.StatusParams(), {"node_status": None, "pods": [], "finished": []}),
    (nodes.NODE_LEAVE, RECEIVED, None, {}),
    (
        nodes.NODE_EVENTS,
        PARAMS,
        nodes.EventsParams((EventReport(EventSubject("Node", "w1", uid="w1"), "Normal", "R", ""),)),
        {
            "events": [
                {
                    "regarding": {"apiVersion": "v1", "kind": "Node", "name": "w1", "uid": "w1"},
                    "type": "Normal",
                    "reason": "R",
                    "message": "",
                }
            ]
        },
    ),
    (
        nodes.NODE_USAGE,
        PARAMS,
        nodes.NodeUsage(1.5, 2.5, 3, 4, (nodes.PodUsage("u1", (nodes.ContainerUsage("app", 5, 6),)),)),
        {"at": 1.5, "window_seconds": 2.5, "cpu_nanocores": 3, "memory_bytes": 4, "pods": [["u1", [["app", 5, 6]]]]},
    ),
    (
        nodes.NODE_ASSIGNMENTS,
        RECEIVED,
        {"put": [], "gone": [("Pod", "a", "b")]},
        {"put": [], "gone": [["Pod", "a", "b"]]},
    ),
    (workers.POD_LOGS, PARAMS, {"uid": "u1", "tail_lines": None}, {"uid": "u1", "tail_lines": None}),
    (workers.POD_LOG_LINES, RECEIVED, LogMessage(events=()), {"events": []}),
    (
        workers.POD_LOG_LINES,
        RECEIVED,
        LogMessage((LogLine(1.5, "t", "p", "c", "", b"x"),)),
        {"lines": [[1.5, "t", "p", "c", "", b"x"]]},
    ),
    (workers.POD_EXEC, SENT, workers.ProcessInput("stdin", b"x"), {"channel": "stdin", "data": b"x"}),
    (workers.POD_EXEC, SENT, workers.ProcessInput(resize=(80, 24)), {"resize": [80, 24]}),
    (workers.POD_EXEC, RECEIVED, workers.ProcessOutput("stdout", b""), {"channel": "stdout", "data": b""}),
    (workers.POD_EXEC, RECEIVED, workers.ProcessOutput(exit_code=0), {"exit_code": 0}),
    (workers.POD_PORT_FORWARD, PARAMS, workers.ForwardParams("u1", 80), {"uid": "u1", "port": 80}),
    (workers.HOST_CONTROL, PARAMS, workers.RebootAction("b"), {"action": "reboot", "boot_id": "b"}),
    (workers.PKI_CERTIFICATE, RECEIVED, None, {}),
    (volumes.VOLUME_WRITE, SENT, volumes.UploadEnd(), {"end": True}),
    (volumes.VOLUME_WRITE, RECEIVED, volumes.WriteResult(bytes=0), {"bytes": 0}),
    (restic.BACKUP_CREATE, RECEIVED, restic.ResticResponse(0, 0), {"bytes": 0, "total": 0}),
    (restic.BACKUP_LIST, RECEIVED, restic.ResticResponse(result=[]), {"result": []}),
    (restic.BACKUP_PRUNE, RECEIVED, restic.ResticResponse(result={}), {"result": {}}),
    (restic.BACKUP_RESTORE, SENT, restic.RestoreConsent(commit=True), {"commit": True}),
    (restic.BACKUP_RESTORE, RECEIVED, restic.RestoreUpdate(staged=True), {"staged": True}),
    (restic.BACKUP_RESTORE, RECEIVED, restic.RestoreUpdate(), {}),
    (
        UPGRADE_HOST,
        PARAMS,
        WritePiece("1.2.3", 0, b"x"),
        {"type": "write", "version": "1.2.3", "offset": 0, "data": b"x"},
    ),
    (UPGRADE_HOST, RECEIVED, b"", b""),
    (UPGRADE_HOST, RECEIVED, None, {}),
    (proposer.PROPOSE, PARAMS, proposer.ForwardedCommands((b"x",)), {"commands": [b"x"]}),
    (proposer.PROPOSE, RECEIVED, [(7, Result(3)), False, None], [[7, [3, "", "", 0]], False, None]),
    (proposer.BARRIER, PARAMS, None, None),
    (transport.LEVEL, PARAMS, None, {}),
    (admin.PAUSE, RECEIVED, None, None),
]


@pytest.mark.parametrize(("method", "part", "value", "wire"), WIRE_FORMS, ids=[each[0].name for each in WIRE_FORMS])
def test_wire_form_is_that_of_the_last_release(method, part, value, wire):
    codec = method.codecs[part]
    assert msgpack.unpackb(msgpack.packb(codec.encode(value))) == wire
    assert codec.decode(wire) == value


def test_missing_and_unknown_keys_are_tolerated():
    heartbeat = nodes.NODE_HEARTBEAT.codecs[RECEIVED]
    assert heartbeat.decode({}) == heartbeat.decode({"newer": 1}) == nodes.HeartbeatResult([])
    assert nodes.NODE_LEAVE.codecs[RECEIVED].decode({"newer": 1}) is None


async def issue_token(peer, params):
    await trio.lowlevel.checkpoint()
    return nodes.PodToken(f"{peer.name}/{params.name}", params.seconds)


async def test_call_is_typed_on_both_sides_and_invalid_params_are_a_bad_request():
    async with pair(RpcService(nodes.NODE_TOKEN.handled_by(issue_token)), asker=NODE) as (connection, _):
        assert await nodes.NODE_TOKEN.call(connection, TOKEN_PARAMS) == nodes.PodToken("w1/web", 60)
        with pytest.raises(BadRequest, match="missing required field `namespace`"):
            await connection.call("node.token", {})


@pytest.mark.parametrize("caller", [MASTER, STRANGER])
async def test_only_the_declared_role_may_call(caller):
    async with pair(RpcService(nodes.NODE_TOKEN.handled_by(issue_token)), asker=caller) as (connection, _):
        with pytest.raises(Forbidden):
            await nodes.NODE_TOKEN.call(connection, TOKEN_PARAMS)


async def test_malformed_response_is_an_expected_error_and_not_an_internal_one():
    async def respond(peer, params):
        await trio.lowlevel.checkpoint()
        return {"token": 5}

    async def send_text(peer, params, stream):
        await stream.send("dGV4dA==")  # valid base64, which must not pass for bytes

    async with pair(untyped_service({"node.token": respond}, {"pod.logs": send_text})) as (connection, _):
        with pytest.raises(RemoteProtocolError, match=r"node\.token") as raised:
            await nodes.NODE_TOKEN.call(connection, TOKEN_PARAMS)
        async with workers.POD_LOGS.open(connection.stream, {"uid": "u1"}) as stream:
            with pytest.raises(RemoteProtocolError, match=r"pod\.logs"):
                await stream.receive()
    assert status_of(raised.value).code == 503


@pytest.mark.slow
def test_page_is_up_to_date():
    assert PAGE.read_text() == text(), "run `python -m tests.tools.rpc_methods`"


@pytest.mark.slow
def test_every_method_has_a_handler_and_masters_relay_the_streams_of_workers():
    bound = [(file, reduce(getattr, name.split("."), module)) for file, module, name in search_source(BINDING)]
    declared = [each.method for each in declarations()]
    assert len(declared) > 90
    assert [each.name for each in declared if each not in [method for _, method in bound]] == []
    on_workers = [method for file, method in bound if file.parts[1] in ("worker", "doctor", "upgrade")]
    assert all(isinstance(each, RpcStream) and each.role == MASTERS for each in on_workers)
    assert {each.name for each in on_workers} == sessions._WORKER_STREAMS
