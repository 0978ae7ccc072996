"""Tests of unsupported fields: when they cause a warning, and when they are rejected."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import PODS, pod
from tests.support.apiserver.unsupported import HARDENED

CEPH = pod(volumes=[{"name": "v", "cephfs": {"monitors": ["10.0.0.9"]}}])


async def test_unsupported_fields_are_accepted_with_a_warning(api: Api) -> None:
    warned = await api.call("POST", PODS, pod("grouped", schedulingGroup={"podGroupName": "a"}))
    assert warned.status == 201 and "spec.schedulingGroup has no effect" in warned.warnings[0]
    warned = await api.call("POST", PODS, CEPH)
    assert warned.status == 201 and "spec.volumes[0].cephfs: not supported by orchestr8" in "".join(warned.warnings)


async def test_unsupported_volume_is_rejected_with_hardened_defaults(api: Api) -> None:
    api.store.put(codec.from_builtins("ClusterSettings", HARDENED))
    refused = await api.call("POST", PODS, CEPH)
    assert refused.status == 422 and "spec.volumes[0].cephfs" in refused.value["message"]
