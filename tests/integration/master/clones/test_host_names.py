"""The host names that an administrator's clone, preview or undo may take from an editor's Ingress."""

from __future__ import annotations

import pytest

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.well_known import HOST_APPROVALS
from orchestr8.applications.clone import CloneOptions, plan_clone
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.operation_requests import ACTING_UNDO
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.clones.host_names import check_copy_hosts, first_own_host
from orchestr8.master.clones.request import CloneParameters
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.policy.host_names import records
from orchestr8.master.policy.host_names.claims import SHARE_HOSTS
from orchestr8.master.state.copy_records import PreviewOf
from tests.support.apiserver.local_api import Api
from tests.support.cluster.ingress.ingress import ingress


def ingress_for(*hosts, **annotations):
    document = ingress("web", *((each, "/", "web") for each in hosts))
    return document | {"metadata": {"name": "web", "annotations": annotations}}


async def cluster_with(owned, **annotations):
    """Return an API in which each namespace is the recorded owner of its hosts."""
    api = Api()
    for name in ("kube-system", "shop", "copy"):
        await api.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    for name, hosts in owned.items():
        path = f"/apis/networking.k8s.io/v1/namespaces/{name}/ingresses"
        await api.request("POST", path, ingress_for(*hosts, **annotations))
    owners = {host: records.HostRecord(name) for name, hosts in owned.items() for host in hosts}
    for write in records.record_writes(api.store.view(), owners):
        assert isinstance(write.obj, ConfigMap)
        api.store.put(write.obj)
    return api


def check(api, host, *source_hosts, is_preview=True):
    parameters = CloneParameters(copy="copy", host=host, preview=PreviewOf("shop", "x") if is_preview else None)
    plan = plan_clone([ingress_for(*source_hosts)], CloneOptions(source="shop", copy="copy", host=host))
    check_copy_hosts(api.store.view(), "shop", parameters, plan.hosts)


async def test_preview_derives_its_name_from_a_host_of_its_own_namespace():
    view = (await cluster_with({"other": ["bank.test", "*.mall.test"], "shop": ["shop.test"]})).store.view()
    assert first_own_host(view, "shop", ["bank.test", "x.mall.test", "shop.test"]) == "shop.test"
    assert first_own_host(view, "shop", ["bank.test"]) == ""


async def test_preview_of_an_own_host_is_refused_below_a_neighbours_wildcard():
    api = await cluster_with({"other": ["*.bank.test"], "shop": ["bank.test"]})
    with pytest.raises(OperationFailed, match=r"\*.bank.test belongs to namespace other") as raised:
        check(api, "x.bank.test", "bank.test")
    assert raised.value.hint.startswith("ask namespace other to add shop") and "remove" not in raised.value.hint


@pytest.mark.parametrize(
    ("owned", "shared_with"),
    [
        ({"shop": ["bank.test", "*.bank.test"]}, ""),
        ({"other": ["*.bank.test"]}, "shop"),
        ({"other": ["*.bank.test"], "copy": ["x.bank.test"]}, ""),  # a resumed clone
    ],
)
async def test_preview_gets_a_name_that_its_source_may_take(owned, shared_with):
    check(await cluster_with(owned, **{SHARE_HOSTS: shared_with}), "x.bank.test", "bank.test")


@pytest.mark.parametrize("held", ["pay.bank.test", "*.bank.test"])
async def test_clone_may_share_only_the_wildcard_that_its_requester_has_chosen(held):
    api = await cluster_with({"other": ["*.apps.test", held]})
    check(api, "bank.test", "shop.lab", is_preview=False)
    check(api, "free.apps.test", "shop.lab", "pay.shop.lab", is_preview=False)
    with pytest.raises(OperationFailed, match=r"pay\.shop\.lab cannot be named pay\.bank\.test"):
        check(api, "bank.test", "shop.lab", "pay.shop.lab", is_preview=False)


@pytest.mark.parametrize("host", ["bank.test", "used.apps.test"])
async def test_clone_cannot_take_a_host_of_another_namespace(host):
    """Its owner's consent does not help, because the copy would not get the paths that the owner serves."""
    api = await cluster_with({"other": ["bank.test", "*.apps.test", "used.apps.test"]}, **{SHARE_HOSTS: "shop"})
    with pytest.raises(OperationFailed, match=f"because {host} belongs to namespace other") as raised:
        check(api, host, "shop.lab", is_preview=False)
    assert raised.value.hint == "choose another --host"
    assert host_report(api.store.view(), "shop", host, api.deps.clock.now(), Identity("ann", ("system:masters",))).taken


async def test_undo_restores_approvals_and_adds_none():
    async def restore(document):
        client = ObjectClient.acting_as(api.deps, Identity("ann", ("system:masters",), extra={ACTING_UNDO: ("x",)}))
        await client.request("PUT", client.target(document["apiVersion"], "Ingress", "shop", "web"), document)
        return api.store.view().get(Ingress, "shop", "web").metadata.annotations.get(HOST_APPROVALS)

    api = await cluster_with({"other": ["bank.test"], "shop": ["shop.test"]})
    path = "/apis/networking.k8s.io/v1/namespaces/shop/ingresses/web"
    approved = (await api.request("PUT", path, ingress_for("bank.test")))["metadata"]["annotations"]
    assert await restore(ingress_for("x.bank.test")) is None
    assert await restore(ingress_for("bank.test", **approved)) == approved[HOST_APPROVALS]
