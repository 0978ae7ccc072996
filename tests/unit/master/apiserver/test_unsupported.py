"""Tests of unsupported fields: when they cause a warning, and when they are rejected."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod
from tests.support.apiserver.unsupported import HARDENED, node

CEPH = pod(volumes=[{"name": "v", "cephfs": {"monitors": ["10.0.0.9"]}}])


async def test_unsupported_fields_are_accepted_with_a_warning(api: Api) -> None:
    api.store.put(node("v0.1.1"))
    warned = await api.call("POST", PODS, pod("grouped", schedulingGroup={"podGroupName": "a"}))
    assert warned.status == 201 and "spec.schedulingGroup has no effect" in warned.warnings[0]
    warned = await api.call("POST", PODS, CEPH)
    assert warned.status == 201 and "spec.volumes[0].cephfs: not supported by orchestr8" in "".join(warned.warnings)


@pytest.mark.parametrize("stored", [node("v0.1.0"), codec.from_builtins("ClusterSettings", HARDENED)])
async def test_unsupported_volume_is_rejected_with_an_old_node_or_hardened_defaults(api: Api, stored: Any) -> None:
    api.store.put(stored)
    refused = await api.call("POST", PODS, CEPH)
    assert refused.status == 422 and "spec.volumes[0].cephfs" in refused.value["message"]


async def test_device_claims_are_rejected_until_all_masters_support_them(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    uses = [{"name": "gpu", "resourceClaimName": "gpu"}]
    assert (await api.call("POST", PODS, pod("known", resourceClaims=uses))).status == 201
    monkeypatch.setattr("orchestr8.api.kinds.LEVEL", api.store.view().level + 1)
    refused = await api.call("POST", PODS, pod("early", resourceClaims=uses))
    assert refused.status == 422 and "an older master" in refused.value["message"]
