from __future__ import annotations

import pytest

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.machinery.selectors import from_labels, from_object, parse_labels
from orchestr8.api.meta import LabelSelector, LabelSelectorRequirement, ObjectMeta
from orchestr8.api.network.service import Service, ServicePort, ServiceSpec
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Expired
from orchestr8.store.changes import Change, ChangeHistory
from orchestr8.store.state import State
from orchestr8.store.view import View
from tests.support.store.build import config_map, delete, filled, key, owned, pod, put, run, txn


def names(pods: list[Pod]) -> list[str]:
    return [f"{each.metadata.namespace}/{each.metadata.name}" for each in pods]


def test_a_list_is_ordered_by_namespace_and_name() -> None:
    view = filled(pod("b", "y"), pod("c", "x"), pod("a", "y"), pod("a", "x")).view()
    assert names(view.list(Pod)) == ["x/a", "x/c", "y/a", "y/b"]
    assert names(view.list(Pod, "y")) == ["y/a", "y/b"]
    assert view.list(Pod, "z") == []


def test_pods_are_found_by_node_while_they_are_bound() -> None:
    state = filled(pod("a"), pod("b", node="n1"))
    assert names(state.view().pods_on("n1")) == ["default/b"]
    run(state, txn(put(pod("a", node="n1"))))
    assert names(state.view().pods_on("n1")) == ["default/a", "default/b"]
    run(state, txn(delete(pod("b"))))
    assert names(state.view().pods_on("n1")) == ["default/a"]


def test_dependents_are_found_by_the_uid_of_their_owner() -> None:
    state = filled(pod("a", owner_references=owned("u1")), pod("b", owner_references=owned("u2")))
    assert [each.metadata.name for each in state.view().owned_by(ObjectMeta(uid="u1"))] == ["a"]
    run(state, txn(put(pod("b", owner_references=owned("u1"))), put(pod("a"))))
    assert [each.metadata.name for each in state.view().owned_by(ObjectMeta(uid="u1"))] == ["b"]
    assert state.view().owned_by(ObjectMeta(uid="u2")) == []


def test_namespaced_owner_has_dependents_only_in_its_namespace() -> None:
    view = filled(*(pod("a", each, owner_references=owned("u1")) for each in ("x", "y"))).view()
    assert names(view.owned_by(ObjectMeta(uid="u1", namespace="x"))) == ["x/a"]
    assert names(view.owned_by(ObjectMeta(uid="u1"))) == ["x/a", "y/a"]


def service(name: str, selector: dict[str, str], address: str | None, node_port: int | None = None) -> Service:
    spec = ServiceSpec(selector=selector, cluster_ip=address, ports=(ServicePort(port=80, node_port=node_port),))
    return Service(metadata=ObjectMeta(name=name, namespace="default"), spec=spec)


def test_services_are_indexed_by_address_port_and_selector_at_any_revision() -> None:
    state = filled(
        service("a", {"app": "web", "tier": "front"}, "10.96.0.7", 30_080),
        service("b", {"app": "web"}, "10.96.0.7"),
        service("c", {}, "None"),
    )
    before = state.revision
    run(state, txn(put(service("a", {"app": "db"}, "10.96.0.8"))), txn(delete(service("b", {}, None))))

    def lookups(view: View) -> list[list[str]]:
        labels = {"app": "web", "tier": "front", "more": "yes"}
        answers = (
            view.services_holding("10.96.0.7"),
            view.services_holding("10.96.0.8"),
            view.services_holding((30_080, "TCP")),
            view.services_holding("None"),
            view.services_selecting("default", labels),
            view.services_selecting("default", {"app": "web"}),
            view.services_selecting("other", labels),
        )
        return [sorted(each.metadata.name for each in services) for services in answers]

    assert lookups(state.view()) == [[], ["a"], [], [], [], [], []]
    assert lookups(state.view().at(before)) == [["a", "b"], [], ["a"], [], ["a", "b"], ["b"], []]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("app=web", ["a", "b"]),
        ("app=web,tier=front", ["a"]),
        ("app", ["a", "b", "c"]),
        ("app notin (web)", ["c", "d"]),
        ("app in (web,db)", ["a", "b", "c"]),
        ("app=none", []),
        ("", ["a", "b", "c", "d"]),
    ],
)
def test_a_selector_finds_by_label(text: str, expected: list[str]) -> None:
    view = filled(
        pod("b", labels={"app": "web"}),
        pod("a", labels={"app": "web", "tier": "front"}),
        pod("c", labels={"app": "db"}),
        pod("d"),
        pod("other", "elsewhere", labels={"app": "web"}),
    ).view()
    assert [each.metadata.name for each in view.matching(Pod, "default", parse_labels(text))] == expected


def test_label_index_follows_label_changes() -> None:
    state = filled(pod("a", labels={"app": "web"}))
    run(state, txn(put(pod("a", labels={"app": "db"}))))
    assert state.view().matching(Pod, "default", from_labels({"app": "web"})) == []
    expression = LabelSelectorRequirement(key="app", operator="In", values=("db",))
    selector = from_object(LabelSelector(match_expressions=(expression,)))
    assert names(state.view().matching(Pod, "default", selector)) == ["default/a"]


def test_the_json_of_an_object_carries_its_resource_version_and_is_shared() -> None:
    view = filled(pod("a"), pod("b")).view()
    stored = view.stored("Pod", "default", "b")
    assert stored is not None
    assert b'"resourceVersion":"2"' in stored.json
    assert view.stored_list("Pod")[1].json is stored.json


def test_past_view_shows_the_objects_at_that_revision() -> None:
    state = filled(pod("a", node="n1", owner_references=owned("u1")), pod("b"))
    run(state, txn(delete(pod("a")), put(pod("b", labels={"x": "y"})), put(pod("c", node="n1"))))
    past = state.view().at(2)
    assert names(past.list(Pod)) == ["default/a", "default/b"]
    assert past.get(Pod, "default", "c") is None
    assert names(past.pods_on("n1")) == ["default/a"]
    assert [each.metadata.name for each in past.owned_by(ObjectMeta(uid="u1"))] == ["a"]
    assert past.matching(Pod, "default", from_labels({"x": "y"})) == []
    assert names(past.at(1).list(Pod)) == ["default/a"]


def test_history_drops_the_oldest_changes_and_raises_expired() -> None:
    history = ChangeHistory(10, bound=3)
    for revision in range(11, 16):
        history.append(Change(revision, key(pod("a")), None, None))
    assert [change.revision for change in history.since(12)] == [13, 14, 15]
    assert list(history.since(15)) == []
    for revision in (11, 16):
        with pytest.raises(Expired):
            history.since(revision)


def test_history_is_bounded_by_bytes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "HISTORY_BYTES", 5_000)
    state = filled(*(config_map("a", key=str(number) * 1_000) for number in range(9)))
    assert [change.revision for change in state.since(5)] == [6, 7, 8, 9]
    with pytest.raises(Expired):
        state.since(4)


def test_history_returns_at_most_the_requested_number_of_changes() -> None:
    history = ChangeHistory(10, bound=8)
    for revision in range(11, 21):
        history.append(Change(revision, key(pod("a")), None, None))
    for since in range(12, 21):
        for at_most in range(1, 10):
            revisions = [change.revision for change in history.since(since, at_most)]
            assert revisions == list(range(since + 1, 21))[:at_most]


def test_derived_value_is_recomputed_only_when_its_kinds_change() -> None:
    state, looked = State(), []

    def config_maps(view: View) -> list[str]:
        looked.append(view.revision)
        return [each.metadata.name for each in view.list(ConfigMap)]

    def derived(view: View) -> list[str]:
        return view.derived(frozenset({"ConfigMap"}), config_maps)

    run(state, txn(put(config_map("a"))))
    assert derived(state.view()) == derived(state.view()) == ["a"] and len(looked) == 1
    run(state, txn(put(pod("p"))))
    assert derived(state.view()) == ["a"] and len(looked) == 1
    before = state.revision
    run(state, txn(put(config_map("b"))))
    run(state, txn(delete(config_map("a"))))
    assert derived(state.view()) == ["b"] and len(looked) == 2
    assert derived(state.view().at(before)) == ["a"]
    assert derived(state.view()) == ["b"]
