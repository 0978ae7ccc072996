"""Tests of how ResourceClaims count towards device quotas."""

from __future__ import annotations

from orchestr8.master.policy.namespace_limits.quota_enforcement import limit_violation
from orchestr8.master.policy.namespace_limits.quota_usage import total_usage
from tests.support.controllers.cluster import World
from tests.support.namespace_limits.quota_usage import quota
from tests.support.scheduler.devices import claim, exactly, stored

GPUS, DISKS = (f"{name}.deviceclass.resource.k8s.io/devices" for name in ("gpus", "disks"))


def test_claim_is_charged_its_maximum_for_each_device_class() -> None:
    world = World()
    ways = [{"deviceClassName": name, "count": count} for name, count in (("gpus", 4), ("gpus", 1), ("disks", 1))]
    world.put(stored(claim("a", exactly("x", "gpus", count=2), {"name": "y", "firstAvailable": ways})))
    world.put(stored(claim("b", exactly("x", "disks", allocationMode="All"))))
    bounds = world.put(quota(GPUS, DISKS, most="33"))
    assert total_usage(world.view, bounds) == {GPUS: 6 * 10**9, DISKS: 33 * 10**9}
    assert limit_violation(world.view, stored(claim("c", exactly("x", "gpus")))) == ""
    assert "exceeded quota" in limit_violation(world.view, stored(claim("c", exactly("x", "disks"))))
