"""Tests of pod certificates with the whole agent and the master's real service, on a virtual clock."""

from __future__ import annotations

import random
from functools import partial
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.access.pod_certificates import PodCertificateRequest
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.volumes import PodCertificateProjection, ProjectedVolumeSource, Volume, VolumeProjection
from orchestr8.api.validation.objects import validate_create
from orchestr8.errors import Forbidden
from orchestr8.master.nodes.pod_certificates import pod_certificate_service, wanted_request
from orchestr8.rpc.methods.nodes import PodCertificateParams
from orchestr8.rpc.service import NODES
from orchestr8.util.names import NameGenerator
from tests.support import pod_signer
from tests.support.agent.world import World, pod, world
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.nodes.fakes import FakeStore, node_peer
from tests.support.rpc.services import untyped_service

SOURCE = PodCertificateProjection(
    signer_name="example.com/mesh",
    key_type="ECDSAP256",
    max_expiration_seconds=3_600,
    key_path="key",
    certificate_chain_path="chain",
)
VOLUME = Volume(name="t", projected=ProjectedVolumeSource(sources=(VolumeProjection(pod_certificate=SOURCE),)))
POD = pod(volumes=(VOLUME,))
DENIED = {"conditions": [{"type": "Denied", "status": "True", "reason": "NotOfTheMesh", "message": "ask the team"}]}


def store_with_pod() -> FakeStore:
    store = FakeStore()
    account = ServiceAccount(metadata=ObjectMeta(name="default", namespace="default", uid="uid-default"))
    nodes = (Node(metadata=ObjectMeta(name=name, uid=f"uid-{name}")) for name in ("w1", "w2"))
    store.put(POD, account, *nodes)
    return store


class Signer:
    """A signer that serves certificate requests on master m1 and responds when the test calls ``answer``."""

    def __init__(self, w: World) -> None:
        self.w, self.store = w, store_with_pod()
        service = pod_certificate_service(self.store, w.clock, NameGenerator(random.Random(1)))
        as_node = partial(service.methods["node.pod_certificate"], node_peer("w1"))  # here peers have bare names
        methods = {"node.pod_certificate": lambda peer, params: as_node(params)}
        w.masters["m1"].service.include(untyped_service(methods, roles=(NODES,)))
        w.cluster.put(POD)

    def pending(self) -> list[PodCertificateRequest]:
        return [each for each in self.store.view().list(PodCertificateRequest) if not each.status.conditions]

    async def answer(self, status: dict[str, Any] | None = None) -> None:
        """Wait for a request and answer it, with a certificate unless ``status`` is given."""
        with trio.fail_after(30):
            async with self.store.watch(self.store.revision) as changes:
                while not self.pending():
                    await anext(changes)
        (request,) = self.store.view().list(PodCertificateRequest)
        assert validate_create(request) == ()
        value = codec.to_builtins(request)
        value["status"] = status or pod_signer.issue(AUTHORITY, value, self.w.clock.now())
        self.store.put(codec.from_builtins("PodCertificateRequest", value))

    def held(self) -> set[bytes]:
        return {file.data for file in self.w.host.files["uid-web", "t"].values()}


@pytest.mark.slow
async def test_key_and_certificate_are_renewed_at_the_refresh_time(autojump_clock: MockClock) -> None:
    async with world(masters=("m1",)) as w:
        signer = Signer(w)
        await signer.answer()
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        first = signer.held()
        await trio.sleep(1_700)
        assert signer.pending() == []
        await trio.sleep(100)
        assert signer.pending() and signer.held() == first
        await signer.answer()
        await trio.sleep(15)
        assert len(signer.held() - first) == 2 and w.cluster.restarts("uid-web") == 0


@pytest.mark.slow
async def test_denied_request_is_retried_after_a_delay(autojump_clock: MockClock) -> None:
    async with world(masters=("m1",)) as w:
        signer = Signer(w)
        await signer.answer(DENIED)
        await trio.sleep(590)
        assert signer.pending() == [] and not w.cluster.ready("uid-web")
        await signer.answer()
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))


@pytest.mark.parametrize(("node", "uid", "source"), [("w2", "uid-web", 0), ("w1", "uid-old", 0), ("w1", "uid-web", 1)])
async def test_node_may_request_certificates_only_for_its_own_pods(node: str, uid: str, source: int) -> None:
    view = store_with_pod().view()
    assert wanted_request(view, "w1", PodCertificateParams("default", "web", "uid-web", "t", 0, b"")).spec.pod_uid
    with pytest.raises(Forbidden):
        wanted_request(view, node, PodCertificateParams("default", "web", uid, "t", source, b""))
