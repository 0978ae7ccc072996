"""Tests of the masters route: permissions, and the membership change that each request sends to the store."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.errors import Conflict, NoQuorum
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.raft.membership.members import AddMember, DemoteMember, MoveMember, PromoteMember, RemoveMember
from tests.support.apiserver.local_api import Api

PATH = "/orchestr8/v1/masters"
VIEWER = ClientCertificate("jo", ("orchestr8:viewers",))
NODE = ClientCertificate("system:node:w1", ("system:nodes",))


@pytest.fixture
async def api() -> Api:
    return Api()


@pytest.mark.parametrize(
    ("path", "body", "asked"),
    [
        ("", {"name": "m4", "address": "10.0.0.4:7443"}, AddMember("m4", "10.0.0.4:7443")),
        ("", {"name": "m4", "address": "10.0.0.4:7443", "held": True}, AddMember("m4", "10.0.0.4:7443", held=True)),
        ("/m3/promote", None, PromoteMember("m3")),
        ("/m3/demote", {}, DemoteMember("m3")),
        ("/m3/demote", {"force": True}, DemoteMember("m3", force=True)),
        ("/m3/remove", {"force": False}, RemoveMember("m3")),
        ("/m3/move", {"address": "10.9.0.3:7443"}, MoveMember("m3", "10.9.0.3:7443")),
        ("/transfer-leadership", {"to": "m2"}, "m2"),
        ("/transfer-leadership", None, ""),
    ],
)
async def test_request_changes_the_membership_and_returns_the_list(api: Api, path: str, body: Any, asked: Any) -> None:
    answer = await api.request("POST", PATH + path, body)
    assert api.masters.asked == [asked]
    assert answer["masters"][0]["name"] == "m1"


async def test_store_error_is_returned_with_its_message(api: Api) -> None:
    for error, status in ((Conflict("it would cost the quorum"), 409), (NoQuorum("m1 hears none of m2, m3"), 503)):
        api.masters.failure = error
        answer = await api.call("POST", f"{PATH}/m3/remove")
        assert (answer.status, answer.value["message"]) == (status, error.message)


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("POST", "", {"name": "m4"}, 400),
        ("POST", "", {"name": "m4", "address": 7}, 400),
        ("POST", "", {"name": "m4", "address": "a:1", "voter": True}, 400),
        ("POST", "/m3/remove", b"{", 400),
        ("POST", "", b'{"\xff":1}', 400),
        ("POST", "/m3/crown", {}, 404),
        ("POST", "/m3", {}, 404),
        ("GET", "/m3", None, 404),
        ("DELETE", "", None, 404),
    ],
)
async def test_malformed_request_changes_nothing(api: Api, method: str, path: str, body: Any, status: int) -> None:
    assert (await api.call(method, PATH + path, body)).status == status
    assert api.masters.asked == []


async def test_administrators_change_masters_viewers_list_them_and_nodes_do_neither(api: Api) -> None:
    assert (await api.call("GET", PATH, who=VIEWER)).status == 200
    for who in (VIEWER, NODE):
        assert (await api.call("POST", f"{PATH}/m3/remove", who=who)).status == 403
    assert (await api.call("GET", PATH, who=NODE)).status == 403
    assert api.masters.asked == []


async def test_certificate_of_a_removed_master_is_rejected(api: Api) -> None:
    present = ClientCertificate("system:master:m2", ("system:masters-internal",))
    removed = ClientCertificate("system:master:m9", ("system:masters-internal",))
    assert (await api.call("GET", "/version", who=present)).status == 200
    refused = await api.call("GET", "/version", who=removed)
    assert refused.status == 401 and "no longer) a master of this cluster" in refused.value["message"]


async def test_only_our_cli_gets_the_masters_fingerprint_header(api: Api) -> None:
    ours = await api.call("GET", "/version", user_agent="orchestr8/0.1")
    assert ours.headers["orchestr8-masters"] == api.masters.fingerprint()
    assert "orchestr8-masters" not in (await api.call("GET", "/version", user_agent="kubectl/v1.30")).headers
