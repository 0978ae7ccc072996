"""Tests of the memory limit of a simulation, and of its entries in the audit log."""

import dataclasses
import gc
import weakref
from types import SimpleNamespace

from orchestr8 import limits
from orchestr8.master.apiserver import own_routes
from orchestr8.master.apiserver.fairness.budget import Allowance
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.audit.search import AuditFilter
from orchestr8.master.whatif.simulation import Trial
from tests.support.apiserver import samples
from tests.support.dashboard.masters import let_edit
from tests.support.whatif.fixtures import ANN, WHATIF, Live


async def test_large_pods_stop_at_the_memory_limit_and_the_copy_is_freed_at_once(mock_clock, monkeypatch):
    monkeypatch.setitem(own_routes._ALLOWANCES, "whatif", Allowance(memory_bytes=16 * limits.MIB))
    sizes, states, propose = [], [], Trial.propose

    async def measured(trial, txn):
        sizes.extend(len(getattr(each, "data", b"")) for each in txn.writes)
        states.append(weakref.ref(trial._state))
        return await propose(trial, txn)

    monkeypatch.setattr(Trial, "propose", measured)
    api, deployment = Live(), samples.deployment(replicas=1_000)
    deployment["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "A", "value": "x" * 200_000}]
    gc.disable()
    try:
        outcome = await api.whatif("apply", objects=[deployment])
        assert states[0]() is None
    finally:
        gc.enable()
    assert not outcome["complete"] and "limit on memory" in outcome["notes"][0]
    assert 4 * limits.MIB < sum(sizes) < 8 * limits.MIB + limits.TXN_BYTES


async def test_requests_for_secrets_are_audited(autojump_clock):
    api, entries = Live(), []
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": {"pin": "1234"}}
    await api.create(secret)
    await let_edit(api, "ann", "default")
    api.handler = ApiHandler(dataclasses.replace(api.deps, audit=SimpleNamespace(record=entries.append)))
    await api.whatif("apply", who=ANN, objects=[secret, samples.deployment()])
    await api.request("POST", WHATIF, {"action": "apply", "objects": [secret]}, impersonate_user="ann")
    found = [each for each in entries if AuditFilter(resource="secrets", namespace="default", name="key").accepts(each)]
    assert [(each.user, bool(each.by), each.verb, each.dry_run, each.path) for each in found] == [
        ("ann", is_impersonated, verb, verb != "get", WHATIF)
        for is_impersonated in (False, True)
        for verb in ("get", "patch")
    ]
    assert entries == found
