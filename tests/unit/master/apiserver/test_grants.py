"""Tests that the RBAC grant index agrees with a scan of all bindings, and stays up to date."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.access.rbac import ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject
from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.authorization import denial_message, is_admin, is_allowed
from orchestr8.store.command import Delete, Key, Put, Txn, encode_batch
from tests.support.apiserver.fakes import state_with

KINDS = ("Role", "ClusterRole")
SPACES, PEOPLE, GROUPS = ("x", "y"), ("vera", "tom"), ("dev", "ops")


def some(*values: str, least: int = 1) -> st.SearchStrategy[tuple[str, ...]]:
    return st.lists(st.sampled_from(values), min_size=least, max_size=2, unique=True).map(tuple)


def named(cls: Any, names: tuple[str, ...], spaces: tuple[str, ...], **fields: Any) -> st.SearchStrategy[Any]:
    metadata = st.builds(ObjectMeta, name=st.sampled_from(names), namespace=st.sampled_from(spaces))
    return st.builds(cls, metadata=metadata, **fields)


RULE = st.builds(
    PolicyRule,
    verbs=some("get", "list", "*"),
    api_groups=some("", "apps", "*"),
    resources=some("pods", "pods/log", "*/log", "*"),
    resource_names=some("n", "m", least=0),
) | st.builds(PolicyRule, verbs=some("get", "*"), non_resource_urls=some("/a", "/a/*", "*"))
RULES = st.lists(RULE, min_size=1, max_size=3).map(tuple)
SUBJECT = (
    st.builds(Subject, kind=st.just("User"), name=st.sampled_from(PEOPLE))
    | st.builds(Subject, kind=st.just("Group"), name=st.sampled_from(GROUPS))
    | st.builds(
        Subject, kind=st.just("ServiceAccount"), name=st.just("web"), namespace=st.sampled_from((None, *SPACES))
    )
)
SUBJECTS = st.lists(SUBJECT, min_size=1, max_size=3).map(tuple)
REF = st.builds(RoleRef, kind=st.sampled_from(KINDS), name=st.sampled_from(("a", "a", "none")))
CLUSTER_REF = st.builds(RoleRef, kind=st.just("ClusterRole"), name=st.just("a"))
BINDINGS = st.lists(
    named(RoleBinding, ("1", "2"), SPACES, role_ref=REF, subjects=SUBJECTS)
    | named(ClusterRoleBinding, ("1", "2"), ("",), role_ref=CLUSTER_REF, subjects=SUBJECTS),
    min_size=1,
    max_size=6,
    unique_by=lambda each: (each.kind, each.metadata.namespace, each.metadata.name),
)
OBJECTS = st.builds(
    lambda *parts: [*parts[:2], *parts[2]],
    named(Role, ("a",), ("x",), rules=RULES),
    named(ClusterRole, ("a",), ("",), rules=RULES),
    BINDINGS,
)
IDENTITY = st.builds(
    Identity, st.sampled_from((*PEOPLE, "system:serviceaccount:x:web")), st.lists(st.sampled_from(GROUPS)).map(tuple)
)
ASKED = st.builds(
    Attributes,
    verb=st.sampled_from(("get", "list")),
    group=st.sampled_from(("", "apps")),
    resource=st.sampled_from(("pods", "jobs")),
    subresource=st.sampled_from(("", "log")),
    namespace=st.sampled_from(("", *SPACES)),
    name=st.sampled_from(("", "n")),
) | st.builds(Attributes, verb=st.sampled_from(("get", "post")), path=st.sampled_from(("/a", "/a/b", "/b")))


def naively_allowed(objects: list[Any], who: Identity, asked: Attributes) -> bool:
    """Apply Kubernetes' definition: a binding names the user, and one rule of its role matches the request."""

    def is_he(subject: Subject, space: str) -> bool:
        match subject.kind:
            case "User":
                return subject.name == who.user
            case "Group":
                return subject.name in who.groups
        return who.user == f"system:serviceaccount:{subject.namespace or space}:{subject.name}"

    def has(rule: PolicyRule) -> bool:
        if not {"*", asked.verb} & {*rule.verbs}:
            return False
        if asked.path:
            below = {"/a/*"} if asked.path.startswith("/a/") else set()
            return bool({"*", asked.path, *below} & {*rule.non_resource_urls})
        sub = f"/{asked.subresource}" if asked.subresource else ""
        resources = {"*", asked.resource + sub} | ({f"*{sub}"} if sub else set())
        return (
            bool({"*", asked.group} & {*rule.api_groups})
            and bool(resources & {*rule.resources})
            and (not rule.resource_names or asked.name in rule.resource_names)
        )

    roles = {
        (role.kind, role.metadata.namespace, role.metadata.name): role.rules for role in objects if role.kind in KINDS
    }
    for binding in objects:
        space = binding.metadata.namespace
        if binding.kind in KINDS or space not in ("", asked.namespace):
            continue
        if not any(is_he(subject, space) for subject in binding.subjects):
            continue
        role = binding.role_ref
        if any(map(has, roles.get((role.kind, space if role.kind == "Role" else "", role.name), ()))):
            return True
    return False


@settings(max_examples=100, deadline=None)
@given(OBJECTS, IDENTITY, st.lists(ASKED, min_size=1, max_size=8))
def test_index_agrees_with_a_scan_of_all_bindings(
    objects: list[Any], who: Identity, questions: list[Attributes]
) -> None:
    view = state_with(*objects).view()
    for asked in questions:
        assert is_allowed(who, asked, view) is naively_allowed(objects, who, asked)


def binding(role: str, user: str = "vera") -> ClusterRoleBinding:
    return ClusterRoleBinding(
        metadata=ObjectMeta(name="b"),
        role_ref=RoleRef(kind="ClusterRole", name=role),
        subjects=(Subject(kind="User", name=user),),
    )


def put(obj: Any) -> Put:
    return Put(Key(obj.kind, obj.metadata.namespace, obj.metadata.name), codec.encode(obj))


VERA, LIST = Identity("vera"), Attributes("list", resource="pods")


def test_permissions_follow_binding_changes() -> None:
    state = state_with()
    assert not is_allowed(VERA, LIST, state.view())
    for obj, expected in ((binding("view"), True), (binding("view", "tom"), False), (binding("view"), True)):
        state.apply(encode_batch([Txn("", (), (put(obj),))]))
        assert is_allowed(VERA, LIST, state.view()) is expected
    state.apply(encode_batch([Txn("", (), (Delete(Key("ClusterRoleBinding", "", "b")),))]))
    assert not is_allowed(VERA, LIST, state.view())


def test_index_is_not_rebuilt_for_unrelated_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    looked = []
    by_subject = authorization._by_subject
    monkeypatch.setattr(authorization, "_by_subject", lambda view: looked.append(1) or by_subject(view))
    state = state_with(binding("view"))
    for _ in range(3):
        assert is_allowed(VERA, LIST, state.view())
        state.apply(encode_batch([Txn("", (), (put(ConfigMap(metadata=ObjectMeta(name="c", namespace="x"))),))]))
    assert len(looked) == 1


def test_user_bound_to_cluster_admin_is_an_administrator() -> None:
    assert is_admin(Identity("root", ("system:masters",)), state_with().view())
    assert is_admin(VERA, state_with(binding("cluster-admin")).view())
    assert not is_admin(VERA, state_with(binding("admin")).view())


def test_denial_lists_bindings_with_a_missing_role() -> None:
    message = denial_message(VERA, LIST, state_with(binding("veiw")).view())
    assert message.endswith('; these bindings refer to a missing role: ClusterRoleBinding "b" of ClusterRole "veiw"')
