"""Tests of service account token volumes: renewal by the agent on a virtual clock, and file permissions."""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.pods.pod import (
    Pod,
    PodSecurityContext,
    ProjectedVolumeSource,
    SecurityContext,
    ServiceAccountTokenProjection,
    Volume,
    VolumeProjection,
)
from orchestr8.pki import bearer_tokens
from orchestr8.rpc.service import NODES, RpcPeer
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.volumes import plan
from tests.support.agent.world import World, container, pod, world
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.rpc.services import untyped_service

SOURCE = ServiceAccountTokenProjection(path="token", audience="vault", expiration_seconds=1_000)
VOLUME = Volume(name="t", projected=ProjectedVolumeSource(sources=(VolumeProjection(service_account_token=SOURCE),)))
ACCOUNT = bearer_tokens.ServiceAccountToken("default", bearer_tokens.TokenObject("default", "uid-default"))


class Desk:
    """A token service on master m1 that issues a real, unique token for each request."""

    def __init__(self, w: World) -> None:
        self.w = w
        self.asked: list[Any] = []
        w.masters["m1"].service.include(untyped_service({"node.token": self._token}, roles=(NODES,)))

    async def _token(self, peer: RpcPeer, params: Any) -> Any:
        await trio.lowlevel.checkpoint()
        self.asked.append(params)
        who = bearer_tokens.service_account(ACCOUNT, token_id=str(len(self.asked)))
        life = dt.timedelta(seconds=params["seconds"])
        return {"token": bearer_tokens.sign(AUTHORITY, who, self.w.clock.now(), life), "seconds": params["seconds"]}

    def held(self) -> str:
        """Return the ID of the token that the pod can read now."""
        token = self.w.host.files["uid-web", "t"]["token"].data.decode()
        return str(bearer_tokens.read_claims(AUTHORITY.certificate, token, dict)["jti"])


@pytest.mark.slow
async def test_token_is_renewed_before_it_expires(autojump_clock: MockClock) -> None:
    async with world(masters=("m1",)) as w:
        desk = Desk(w)
        w.cluster.put(pod(volumes=(VOLUME,)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        wanted = {"namespace": "default", "name": "web", "uid": "uid-web", "audience": "vault", "seconds": 1_000}
        assert desk.asked == [wanted]
        await trio.sleep(780)
        assert desk.held() == "1"
        await trio.sleep(50)
        assert desk.held() == "2"
        assert w.cluster.restarts("uid-web") == 0


@pytest.mark.slow
async def test_token_survives_an_agent_restart_without_masters(
    autojump_clock: MockClock,
) -> None:
    async with world(masters=("m1",)) as w:
        desk = Desk(w)
        w.cluster.put(pod(volumes=(VOLUME,)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await w.stop_master("m1")
        await w.kill_agent()
        await w.start_agent()
        await trio.sleep(2_000)
        assert (desk.held(), len(desk.asked)) == ("1", 1)
        await w.start_master("m1")
        desk = Desk(w)
        await trio.sleep(60)
        assert len(desk.asked) == 1


async def test_pods_start_after_boot_without_masters_and_get_tokens_later(
    autojump_clock: MockClock,
) -> None:
    async with world(masters=("m1",)) as w:
        Desk(w)
        w.cluster.put(pod(volumes=(VOLUME,)))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await w.stop_master("m1")
        await w.kill_agent()
        w.runtime.lose_power()
        w.host.files.clear()  # token files are in memory, so a reboot loses them
        w.host.boot_id = "boot-2"
        await w.start_agent()
        await trio.sleep(60)
        assert await w.running("uid-web")
        assert "token" not in w.host.files["uid-web", "t"]
        await w.start_master("m1")
        desk = Desk(w)
        await trio.sleep(30)
        assert desk.held() == "1"


@pytest.mark.parametrize(
    ("spec", "mode", "uid", "gid"),
    [
        ({}, 0o644, 0, None),
        ({"security_context": PodSecurityContext(run_as_user=7)}, 0o600, 7, None),
        ({"containers": (container(security_context=SecurityContext(run_as_user=8)),)}, 0o600, 8, None),
        ({"security_context": PodSecurityContext(fs_group=9)}, 0o640, 0, 9),
        ({"security_context": PodSecurityContext(run_as_user=7, fs_group=9)}, 0o640, 7, 9),
    ],
)
def test_token_is_readable_by_the_pods_user_or_group(spec: Any, mode: int, uid: int, gid: int | None) -> None:
    one: Pod = pod(volumes=(VOLUME,), **spec)
    (need,) = plan.plan(one, Assignments(objects={}), {}, tokens={("t", "token"): b"x"})
    assert isinstance(need, plan.GeneratedFiles) and need.secret
    file = need.files["token"]
    assert (file.data, file.mode, file.uid, file.gid) == (b"x", mode, uid, gid)
