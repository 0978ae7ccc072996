"""Tests of service account token mounts, the warning for a pod without a token, and tokens that nodes request."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cluster.security_settings import SecuritySettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.errors import Forbidden
from orchestr8.master.access import service_accounts
from orchestr8.master.nodes.tokens import node_token_service
from orchestr8.rpc.service import NODES, RpcPeer
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod

DIRECTORY = "/var/run/secrets/kubernetes.io/serviceaccount"


def account(automount: bool | None) -> ServiceAccount:
    meta = ObjectMeta(name="web", namespace="default", uid="uid-web")
    return ServiceAccount(metadata=meta, automount_service_account_token=automount)


@pytest.mark.parametrize(
    ("of_pod", "of_account", "of_cluster", "mounted"),
    [
        (None, None, None, True),
        (None, None, True, True),
        (None, None, False, False),
        (True, None, False, True),
        (None, True, False, True),
        (False, None, None, False),
        (None, False, None, False),
        (False, True, None, False),
        (True, False, None, True),
    ],
)
@pytest.mark.conformance("Service account tokens auto mount optionally")
async def test_token_is_mounted_unless_pod_account_or_cluster_opts_out(
    api: Api, of_pod: bool | None, of_account: bool | None, of_cluster: bool | None, mounted: bool
) -> None:
    api.store.put(account(of_account))
    security = SecuritySettings(automount_service_account_token=of_cluster)
    api.store.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=ClusterSettingsSpec(security=security)))
    asked = {} if of_pod is None else {"automountServiceAccountToken": of_pod}
    answer = await api.call("POST", PODS, pod("p", serviceAccountName="web", **asked))
    assert answer.status == 201, answer.value
    spec = answer.value["spec"]
    mounts = [mount["mountPath"] for mount in spec["containers"][0].get("volumeMounts", [])]
    assert mounts == ([DIRECTORY] if mounted else [])
    sources: Any = [volume["projected"]["sources"] for volume in spec.get("volumes", [])]
    assert [[next(iter(source)) for source in each] for each in sources] == (
        [["serviceAccountToken", "configMap", "downwardAPI"]] if mounted else []
    )
    warned = any("get no token" in warning for warning in answer.warnings)
    assert warned == (not mounted and of_pod is None and of_account is None)


async def test_replacing_a_pod_keeps_its_token_volume(api: Api) -> None:
    before = await api.request("POST", PODS, pod("p"))
    answer = await api.call("PUT", f"{PODS}/p", pod("p", containers=[{"name": "main", "image": "registry/main:2"}]))
    assert answer.status == 200, answer.value
    after = answer.value["spec"]
    assert after["volumes"] == before["spec"]["volumes"]
    assert after["containers"][0]["volumeMounts"] == before["spec"]["containers"][0]["volumeMounts"]


async def test_existing_mount_at_the_token_path_is_kept(api: Api) -> None:
    api.store.put(account(True))
    container = {"name": "c", "image": "i", "volumeMounts": [{"name": "own", "mountPath": DIRECTORY}]}
    spec = (await api.request("POST", PODS, pod("p", containers=[container], volumes=[{"name": "own"}])))["spec"]
    assert [volume["name"] for volume in spec["volumes"]] == ["own"]
    admitted = service_accounts.with_token(Pod(spec=PodSpec(automount_service_account_token=True)), api.store.view())
    assert not admitted.spec.volumes  # the pod has no container that could read the token


async def test_node_gets_tokens_only_for_its_own_pods(api: Api) -> None:
    own = Pod(
        metadata=ObjectMeta(name="p", namespace="default", uid="uid-p"),
        spec=PodSpec(node_name="w1", service_account_name="web"),
    )
    for each in (account(None), own, with_metadata(own, name="q", uid="uid-q")):
        api.store.put(each)
    deps = api.deps
    ask = node_token_service(api.store, deps.trust, deps.clock, deps.names).methods["node.token"]
    params = {"namespace": "default", "name": "p", "uid": "uid-p", "audience": "", "seconds": 600}
    answer = await ask(RpcPeer("system:node:w1", frozenset({NODES}), ""), params)
    who = service_accounts.verify_token(
        deps.trust.authorities, answer["token"], api.store.view(), deps.clock.now()
    ).identity
    assert who.user == "system:serviceaccount:default:web"
    assert who.extra["authentication.kubernetes.io/pod-uid"] == ("uid-p",)
    for node, change in (("w2", {}), ("w1", {"uid": "uid-q"}), ("w1", {"name": "none"})):
        with pytest.raises(Forbidden, match="is bound to node"):
            await ask(RpcPeer(f"system:node:{node}", frozenset({NODES}), ""), params | change)
