"""Tests that a node can create mirror pods for its static pods, but gains no permissions through them."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Forbidden
from orchestr8.master.nodes.mirror_pods import mirror_pod_service
from orchestr8.master.nodes.tokens import node_token_service
from orchestr8.rpc.service import NODES, RpcPeer
from tests.support.apiserver.local_api import Api

W1 = RpcPeer("system:node:w1", frozenset({NODES}), "192.0.2.1:1")


def static(name: str = "web-w1", namespace: str = "default", **spec: Any) -> Pod:
    metadata = {"name": name, "namespace": namespace, "uid": "hash"}
    containers = [{"name": "main", "image": "web:1"}]
    return codec.from_builtins("Pod", {"metadata": metadata, "spec": {"containers": containers, **spec}})


async def ask(api: Api, *pods: Pod) -> list[str]:
    api.store.put(Node(metadata=ObjectMeta(name="w1", uid="uid-w1")))
    service = mirror_pod_service(api.store, api.deps.clock, api.deps.names)
    return (await service.methods["node.mirror_pods"](W1, {"pods": [codec.encode(pod) for pod in pods]}))["refused"]


async def test_mirror_pod_is_bound_to_the_caller_and_gets_no_token() -> None:
    api = Api()
    api.store.put(ServiceAccount(metadata=ObjectMeta(name="default", namespace="default", uid="uid-account")))
    assert await ask(api, static(nodeName="w2")) == []
    (mirror,) = api.store.view().list(Pod)
    assert (mirror.spec.node_name, mirror.spec.service_account_name, mirror.spec.volumes) == ("w1", None, ())
    tokens = node_token_service(api.store, api.deps.trust, api.deps.clock, api.deps.names)
    params = {"namespace": "default", "name": "web-w1", "uid": mirror.metadata.uid, "audience": "", "seconds": 3600}
    with pytest.raises(Forbidden):
        await tokens.methods["node.token"](W1, params)
    assert await ask(api) == [] == api.store.view().list(Pod)


@pytest.mark.parametrize(
    ("pod", "words"),
    [
        (static(volumes=[{"name": "v", "secret": {"secretName": "s"}}]), "spec.volumes"),
        (static(imagePullSecrets=[{"name": "s"}]), "spec.imagePullSecrets"),
        (static(serviceAccount="admin"), "spec.serviceAccountName"),
        (static("web-0"), "must end with"),
        (static("taken-w1"), "another pod"),
        (static(namespace="nowhere"), "does not exist"),
        (static(namespace="strict", hostNetwork=True), "PodSecurity"),
    ],
)
async def test_invalid_mirror_pods_are_rejected(pod: Pod, words: str) -> None:
    api, labels = Api(), {"pod-security.kubernetes.io/enforce": "baseline"}
    api.store.put(Namespace(metadata=ObjectMeta(name="strict", labels=labels)))
    api.store.put(static("taken-w1", nodeName="w1"))
    before = api.store.view().list(Pod)
    (refusal,) = await ask(api, pod)
    assert words in refusal and api.store.view().list(Pod) == before
