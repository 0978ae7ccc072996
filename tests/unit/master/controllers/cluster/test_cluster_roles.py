"""Tests of the default ClusterRoles and their bindings: creation, repair and aggregation."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.access.rbac import AUTOUPDATE, AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, RoleRef
from orchestr8.api.access.rules import Attributes, allows
from orchestr8.api.meta import LabelSelector, ObjectMeta, with_metadata
from orchestr8.api.validation.objects import validate_create
from orchestr8.master.controllers.cluster import cluster_roles as roles
from orchestr8.master.controllers.cluster.default_roles import BINDINGS, ROLES
from tests.support.controllers.cluster import World

RULE = PolicyRule(verbs=("get",), api_groups=("example.com",), resources=("boats",))
VIEWED = {"rbac.authorization.k8s.io/aggregate-to-view": "true"}


def settle(world: World) -> None:
    """Reconcile every key until nothing changes."""
    before = -1
    while before != world.state.revision:
        before = world.state.revision
        for key in sorted(roles.all_keys(world.view)):
            world.step(roles.decide, key)


@pytest.fixture
def world() -> World:
    world = World()
    settle(world)
    return world


def role(world: World, name: str) -> Any:
    return world.get(ClusterRole, name, "")


def test_default_roles_and_bindings_are_created_and_valid(world: World) -> None:
    assert {each.metadata.name for each in world.list(ClusterRole)} == set(ROLES)
    assert {each.metadata.name for each in world.list(ClusterRoleBinding)} == set(BINDINGS)
    assert {name: role(world, name).rules for name in ROLES} == {name: each.rules for name, each in ROLES.items()}
    assert all(validate_create(each) == () for each in (*ROLES.values(), *BINDINGS.values()))


@pytest.mark.parametrize("autoupdate", ["true", "false"])
def test_removed_rules_and_subjects_are_restored_unless_autoupdate_is_off(world: World, autoupdate: str) -> None:
    old = role(world, "system:basic-user")
    changed = msgspec.structs.replace(with_metadata(old, annotations={AUTOUPDATE: autoupdate}), rules=(RULE,))
    world.put(changed)
    bound = world.get(ClusterRoleBinding, "system:basic-user", "")
    world.put(msgspec.structs.replace(with_metadata(bound, annotations={AUTOUPDATE: autoupdate}), subjects=()))
    settle(world)
    kept = autoupdate == "false"
    assert role(world, "system:basic-user").rules == ((RULE,) if kept else (RULE, *old.rules))
    assert world.get(ClusterRoleBinding, "system:basic-user", "").subjects == (() if kept else bound.subjects)


def test_default_binding_recreated_for_another_role_is_left_alone(world: World) -> None:
    mine = ClusterRoleBinding(
        metadata=ObjectMeta(name="system:discovery"), role_ref=RoleRef(kind="ClusterRole", name="cluster-admin")
    )
    world.put(mine)
    settle(world)
    assert world.get(ClusterRoleBinding, "system:discovery", "").subjects == ()


def test_deleted_default_role_is_recreated(world: World) -> None:
    world.remove(role(world, "view"))
    settle(world)
    assert role(world, "view").rules == ROLES["view"].rules


def test_labelled_role_is_aggregated_transitively(world: World) -> None:
    boats = world.put(ClusterRole(metadata=ObjectMeta(name="boats", labels=VIEWED), rules=(RULE,)))
    settle(world)
    assert all(RULE in role(world, name).rules for name in ("view", "edit", "admin", "orchestr8:viewer"))
    world.remove(boats)
    settle(world)
    assert not any(RULE in each.rules for each in world.list(ClusterRole))


def test_aggregation_cycle_converges(world: World) -> None:
    def ring(name: str, other: str, *rules: PolicyRule) -> ClusterRole:
        chosen = AggregationRule(cluster_role_selectors=(LabelSelector(match_labels={"ring": other}),))
        return ClusterRole(metadata=ObjectMeta(name=name, labels={"ring": name}), aggregation_rule=chosen, rules=rules)

    other = msgspec.structs.replace(RULE, verbs=("list",))
    world.put(ring("a", "b", RULE, other))
    world.put(ring("b", "a", other, RULE))
    settle(world)


@pytest.mark.parametrize(
    ("verb", "group", "resource", "who"),
    [
        ("get", "", "pods", "view edit admin"),
        ("get", "", "pods/log", "view edit admin"),
        ("get", "apps", "deployments/status", "view edit admin"),
        ("list", "", "namespaces", "view edit admin"),
        ("list", "metrics.k8s.io", "pods", "view edit admin"),
        ("get", "", "secrets", "edit admin"),
        ("create", "", "pods", "edit admin"),
        ("create", "", "pods/exec", "edit admin"),
        ("get", "", "pods/proxy", "edit admin"),
        ("delete", "", "services/proxy", "edit admin"),
        ("create", "", "pods/eviction", "edit admin"),
        ("patch", "apps", "deployments/scale", "edit admin"),
        ("impersonate", "", "serviceaccounts", "edit admin"),
        ("create", "rbac.authorization.k8s.io", "rolebindings", "admin"),
        ("get", "rbac.authorization.k8s.io", "roles", "admin"),
        ("create", "authorization.k8s.io", "localsubjectaccessreviews", "admin"),
        ("update", "", "endpoints", ""),
        ("update", "discovery.k8s.io", "endpointslices", ""),
        ("create", "", "pods/binding", ""),
        ("update", "", "pods/status", ""),
        ("update", "", "namespaces", ""),
        ("get", "", "nodes", ""),
        ("get", "", "persistentvolumes", ""),
        ("create", "rbac.authorization.k8s.io", "clusterroles", ""),
        ("escalate", "rbac.authorization.k8s.io", "roles", ""),
    ],
)
def test_view_edit_and_admin_match_the_kubernetes_roles(verb: str, group: str, resource: str, who: str) -> None:
    asked = Attributes(verb, group, *resource.split("/"))
    allowing = [name for name in ("view", "edit", "admin") if any(allows(rule, asked) for rule in ROLES[name].rules)]
    assert allowing == who.split()
