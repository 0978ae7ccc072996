"""Tests of quota enforcement, including concurrent writes that compete for the remaining quota."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.master.controllers.cluster import resource_quotas
from orchestr8.master.controllers.transactions import transactions, within_namespace_limits
from orchestr8.master.policy.namespace_limits.quota_enforcement import QuotaCharges
from orchestr8.master.policy.namespace_limits.quota_usage import total_usage
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan
from orchestr8.store.view import View
from tests.support.controllers.cluster import World
from tests.support.namespace_limits.quota_usage import made, pod, quota

QUOTA = Key("ResourceQuota", "default", "quota")


@pytest.mark.parametrize(
    ("bounds", "new", "message"),
    [
        (
            quota("pods", "requests.cpu", most="1"),
            pod({"cpu": "1500m"}),
            "exceeded quota: quota, requested: requests.cpu=1500m, used: requests.cpu=0, limited: requests.cpu=1",
        ),
        (
            quota("memory", "limits.cpu", "requests.cpu"),
            pod({"cpu": "1"}),
            "failed quota: quota: must specify limits.cpu for: main; memory for: main",
        ),
        (quota("memory", scopes=["NotBestEffort"]), pod(), ""),
        (quota("requests.nvidia.com/gpu", "ephemeral-storage", most="0"), pod(), ""),
        (quota("secrets", most="0"), made("ConfigMap"), ""),
        (
            quota("secrets", most="0"),
            made("Secret"),
            "exceeded quota: quota, requested: secrets=1, used: secrets=0, limited: secrets=0",
        ),
    ],
)
def test_quota_accepts_or_rejects_a_new_object(bounds: ResourceQuota, new: Any, message: str) -> None:
    world = World()
    world.put(bounds)
    assert QuotaCharges(world.view).charge(None, new) == message


def test_all_exceeded_quotas_are_named() -> None:
    world = World()
    for name in ("a", "b"):
        world.put(with_metadata(quota("pods", most="0"), name=name))
    refusal = QuotaCharges(world.view).charge(None, pod())
    assert refusal.startswith("[exceeded quota: a,") and ", exceeded quota: b," in refusal


def test_only_increases_are_charged() -> None:
    world = World()
    world.put(quota("services", "services.nodeports", most="1"))
    plain = world.put(made("Service", spec={"ports": [{"port": 80}]}))
    charges = QuotaCharges(world.view)
    assert charges.charge(plain, plain) == "" and charges.charged_quotas == ()
    assert charges.charge(plain, made("Service", spec={"type": "NodePort", "ports": [{"port": 80}]})) == ""
    assert charges.charged_quotas[0].status.used == {"services": "1", "services.nodeports": "1"}
    two = made("Service", spec={"type": "NodePort", "ports": [{"port": 80}, {"port": 81}]})
    assert "requested: services.nodeports=2" in QuotaCharges(world.view).charge(plain, two)


def test_deletion_frees_quota_before_the_controller_reconciles() -> None:
    world = World()
    world.put(quota("pods", most="1"))
    first = world.put(pod())
    world.settle(resource_quotas.decide, QUOTA)
    assert "exceeded" in QuotaCharges(world.view).charge(None, pod())
    world.remove(first)
    assert QuotaCharges(world.view).charge(None, pod()) == ""


def _write(world: World, view: View, subject: Key, plan: Plan) -> None:
    """Write as a master whose latest state is ``view``. Conflicts are ignored."""
    try:
        for txn in transactions(
            view, subject, within_namespace_limits(view, subject, plan, world.now.wall), world.now.wall, world.names
        ):
            world.apply(txn)
    except Orchestr8Error as error:
        assert error.code in ("Conflict", "AlreadyExists", "NotFound")


@settings(max_examples=100, deadline=None)
@given(
    turns=st.lists(
        st.tuples(st.sampled_from(["create", "two", "remove", "count"]), st.integers(0, 4), st.integers(0, 4)),
        max_size=30,
    )
)
def test_usage_never_exceeds_the_quota_despite_stale_views(turns: list[tuple[str, int, int]]) -> None:
    world = World()
    world.put(quota("pods", "requests.cpu", most="3"))
    world.settle(resource_quotas.decide, QUOTA)
    revisions = [world.state.revision]  # a master only ever sees complete transactions
    for number, (turn, lag, size) in enumerate(turns):
        known = world.view.at(revisions[max(0, len(revisions) - 1 - lag)])
        if turn == "remove":
            for each in world.list(Pod)[:1]:
                world.remove(each)
        elif turn == "count":
            _write(world, known, QUOTA, resource_quotas.decide(known, QUOTA, world.now))
        else:
            new = pod({"cpu": f"{size * 500}m"})
            names = [f"p{number}-{each}" for each in range(2 if turn == "two" else 1)]
            creates = tuple(Create(with_metadata(new, name=name)) for name in names)
            _write(world, known, Key("ReplicaSet", "default", "web"), Plan(creates))
        revisions.append(world.state.revision)
        resource_quota = world.get(ResourceQuota, "quota")
        assert all(amount <= 3 * 10**9 for amount in total_usage(world.view, resource_quota).values())
