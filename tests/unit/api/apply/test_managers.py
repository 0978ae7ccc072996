"""Tests of how writes change an object and its managedFields, on plain JSON values."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.apply.field_sets import difference, union
from orchestr8.api.apply.layout import Layout, fields_of_value, layout_of
from orchestr8.api.apply.managers import Entries, FieldManager, after_apply, after_create, after_update, initial_entries
from orchestr8.api.machinery.shape import FieldInfo, Shape
from orchestr8.api.meta import ManagedFieldsEntry
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Conflict

Value = dict[str, Any]
NOON = dt.datetime(2026, 1, 2, 12, tzinfo=dt.UTC)


def by(manager: str, operation: Any = "Apply", minute: int = 0, **more: str) -> FieldManager:
    now = NOON + dt.timedelta(minutes=minute)
    return FieldManager(manager=manager, operation=operation, api_version="v1", now=now, **more)


class Store:
    """An object and its managedFields, to which a test applies a sequence of writes."""

    def __init__(self, layout: Layout, value: Value | None = None, entries: Entries = ()) -> None:
        self.layout, self.value, self.entries = layout, value or {}, entries

    def apply(self, manager: str, config: Value, force: bool = False) -> Value:
        self.value, self.entries = after_apply(self.layout, self.value, config, self.entries, by(manager), force)
        return self.value

    def update(self, manager: str, value: Value, minute: int = 0) -> None:
        writer = by(manager, "Update", minute)
        self.entries = after_update(self.layout, self.value, value, self.entries, writer)
        self.value = value

    @property
    def managed(self) -> dict[str, Value]:
        return {str(entry.manager): msgspec.json.decode(entry.fields_v1) for entry in self.entries}


def pod(**spec: Any) -> Value:
    return {"spec": spec}


def web(**container: Any) -> Value:
    return pod(containers=[{"name": "web", **container}])


def container_of(value: Value) -> Value:
    container: Value = value["spec"]["containers"][0]
    return container


@pytest.fixture
def store() -> Store:
    return Store(layout_of(Pod))


# -- field ownership -----------------------------------------------------------------------------------------


def test_applier_owns_the_fields_it_specifies(store: Store) -> None:
    config = web(image="a", ports=[{"containerPort": 80}], args=["x"], securityContext={})
    config["spec"] |= {"nodeSelector": {"disk": "ssd"}, "tolerations": [{"key": "a"}]}
    config["metadata"] = {"labels": {"app": "web"}, "finalizers": ["a/b"]}
    store.apply("me", config)
    container = {
        ".": {},
        "f:name": {},
        "f:image": {},
        "f:args": {},
        "f:securityContext": {},
        "f:ports": {'k:{"containerPort":80,"protocol":"TCP"}': {".": {}, "f:containerPort": {}}},
    }
    spec = {"f:containers": {'k:{"name":"web"}': container}, "f:nodeSelector": {}, "f:tolerations": {}}
    metadata = {"f:labels": {"f:app": {}}, "f:finalizers": {'v:"a/b"': {}}}
    assert store.managed == {"me": {"f:spec": spec, "f:metadata": metadata}}


def test_creator_also_owns_the_enclosing_maps() -> None:
    value = {"metadata": {"labels": {"app": "web"}}, **web(resources={"limits": {"cpu": "1"}})}
    (entry,) = after_create(layout_of(Pod), {"metadata": {}, "spec": {"containers": []}}, value, by("me", "Update"))
    limits = {".": {}, "f:limits": {".": {}, "f:cpu": {}}}
    assert msgspec.json.decode(entry.fields_v1) == {
        "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
        "f:spec": {"f:containers": {'k:{"name":"web"}': {".": {}, "f:name": {}, "f:resources": limits}}},
    }


def test_update_takes_ownership_and_drops_empty_managers(store: Store) -> None:
    store.apply("one", web(image="a"))
    store.apply("two", pod(hostname="h"))
    store.update("edit", {**web(image="b"), "status": {}}, minute=1)
    assert "hostname" not in store.value["spec"]
    assert list(store.managed) == ["one", "edit"]
    assert "f:image" in store.managed["edit"]["f:spec"]["f:containers"]['k:{"name":"web"}']
    assert "f:image" not in store.managed["one"]["f:spec"]["f:containers"]['k:{"name":"web"}']


def test_an_update_that_changes_nothing_leaves_the_managers_alone(store: Store) -> None:
    store.apply("one", web(image="a"))
    before = store.entries
    store.update("edit", web(image="a"), minute=5)
    assert store.entries is before


def test_oldest_updaters_are_merged_into_ancient_changes(store: Store) -> None:
    store.apply("one", pod(hostname="h"))
    for number in range(15):
        labels = {f"l{other}": "x" for other in range(number + 1)}
        store.update(f"u{number}", {"metadata": {"labels": labels}, **pod(hostname="h")}, minute=number)
    assert list(store.managed) == ["one", "ancient-changes", *(f"u{number}" for number in range(6, 15))]
    oldest = store.managed["ancient-changes"]["f:metadata"]["f:labels"]
    assert set(oldest) == {".", *(f"f:l{number}" for number in range(6))}


@pytest.mark.parametrize(
    ("by_client", "kept"),
    [
        ((), True),
        ((ManagedFieldsEntry(),), False),
        ((ManagedFieldsEntry(manager="x", operation="Steal", fields_type="FieldsV1"),), True),
        (
            (
                ManagedFieldsEntry(
                    manager="x", operation="Apply", fields_type="FieldsV1", fields_v1=msgspec.Raw(b'{"k:x":{}}')
                ),
            ),
            True,
        ),
    ],
)
def test_client_can_reset_but_not_corrupt_managed_fields(by_client: Entries, kept: bool) -> None:
    entries = (by("one").entry({"f:spec": {}}),)
    assert initial_entries(entries, by_client) == (entries if kept else ())


def test_a_client_may_replace_the_managers() -> None:
    other = (by("two").entry({"f:spec": {"f:containers": {'k:{"name":"web"}': {".": {}}}}}),)
    assert initial_entries((by("one").entry({"f:spec": {}}),), other) == other


def test_controller_created_object_has_no_managers_until_first_apply() -> None:
    store = Store(layout_of(Pod), web(image="a"))
    store.update("edit", web(image="b"))
    assert store.entries == ()
    with pytest.raises(Conflict, match='conflict with "before-first-apply" using v1'):
        store.apply("me", web(image="c"))
    store.apply("me", web(image="b", tty=True))
    assert set(store.managed) == {"me", "before-first-apply"}


# -- conflicts -----------------------------------------------------------------------------------------------


def test_single_conflict_is_reported_on_one_line(store: Store) -> None:
    store.apply("one", web(image="a"))
    with pytest.raises(Conflict) as caught:
        store.apply("two", web(image="b"))
    path = '.spec.containers[name="web"].image'
    assert caught.value.message == f'Apply failed with 1 conflict: conflict with "one": {path}'
    (cause,) = caught.value.causes
    assert (cause.field, cause.message, cause.reason) == (path, 'conflict with "one"', "FieldManagerConflict")


def test_several_conflicts_are_listed_by_manager(store: Store) -> None:
    store.apply("one", web(image="a", ports=[{"containerPort": 80, "name": "http"}]))
    store.update("edit", {**store.value, "metadata": {"labels": {"a": "1"}}})
    with pytest.raises(Conflict) as caught:
        store.apply(
            "two", {"metadata": {"labels": {"a": "2"}}, **web(image="b", ports=[{"containerPort": 80, "name": "x"}])}
        )
    assert caught.value.message.splitlines() == [
        'Apply failed with 3 conflicts: conflicts with "edit" using v1:',
        "- .metadata.labels.a",
        'conflicts with "one":',
        '- .spec.containers[name="web"].image',
        '- .spec.containers[name="web"].ports[containerPort=80,protocol="TCP"].name',
    ]
    assert len(caught.value.causes) == 3


def test_force_takes_fields_over(store: Store) -> None:
    store.apply("one", pod(hostname="a", subdomain="s"))
    assert store.apply("two", pod(hostname="b"), force=True) == pod(hostname="b", subdomain="s")
    assert store.managed == {"one": {"f:spec": {"f:subdomain": {}}}, "two": {"f:spec": {"f:hostname": {}}}}


@pytest.mark.parametrize("cpu", ["500m", "0.5", 0.5])
def test_equal_quantities_share_ownership_in_any_notation(store: Store, cpu: Any) -> None:
    store.apply("one", web(resources={"limits": {"cpu": "500m"}}))
    store.apply("two", web(resources={"limits": {"cpu": cpu}}))
    store.apply("one", web())
    assert container_of(store.value)["resources"]["limits"] == {"cpu": cpu}


# -- omitted fields ------------------------------------------------------------------------------------------


def test_dropped_field_is_removed_unless_another_manager_owns_it(store: Store) -> None:
    store.apply("one", pod(hostname="a", subdomain="s", restartPolicy="Never"))
    store.apply("two", pod(subdomain="s"))
    assert store.apply("one", pod(restartPolicy="Never")) == pod(subdomain="s", restartPolicy="Never")


def test_dropped_object_is_removed_with_its_defaults(store: Store) -> None:
    store.apply("one", web(image="a", livenessProbe={"httpGet": {"port": 80}}))
    container_of(store.value)["livenessProbe"] |= {"periodSeconds": 10, "httpGet": {"port": 80, "scheme": "HTTP"}}
    assert container_of(store.apply("one", web(image="a"))) == {"name": "web", "image": "a"}


def test_unowned_fields_written_by_controllers_are_kept(store: Store) -> None:
    meta = {"annotations": {"mine": "1"}, "finalizers": ["my/own"], "labels": {}}
    store.apply("one", {"metadata": meta, "status": {"conditions": [{"type": "Mine"}]}})
    store.value = {
        "metadata": {
            "annotations": {"mine": "1", "theirs": "1"},
            "finalizers": ["my/own", "their/s"],
            "labels": {"a": "1"},
        },
        "status": {"phase": "Running", "conditions": [{"type": "Mine"}, {"type": "Ready"}]},
    }
    assert store.apply("one", {"metadata": {}}) == {
        "metadata": {"annotations": {"theirs": "1"}, "finalizers": ["their/s"], "labels": {"a": "1"}},
        "status": {"phase": "Running", "conditions": [{"type": "Ready"}]},
    }


def test_dropped_item_is_removed_even_if_others_own_its_fields(store: Store) -> None:
    store.apply("one", pod(containers=[{"name": "web", "image": "a"}, {"name": "log", "image": "b"}]))
    store.update("edit", pod(containers=[{"name": "web", "image": "a"}, {"name": "log", "image": "b", "tty": True}]))
    assert store.apply("one", web(image="a")) == web(image="a")
    assert list(store.managed) == ["one"]


def test_null_does_not_remove_fields_of_other_managers(store: Store) -> None:
    """Templates often render a key without a value."""
    store.apply("one", {"metadata": {"annotations": {"a": "1"}}, **pod(hostname="h")})
    store.apply("two", {"metadata": {"annotations": {"b": "1"}}, **pod(containers=None, volumes=None)})
    assert store.apply("two", {"metadata": {"annotations": None}})["metadata"] == {"annotations": {"a": "1"}}
    with pytest.raises(Conflict, match=r"\.spec\.hostname"):
        store.apply("two", pod(hostname=None))


def test_dropped_item_is_kept_if_another_applier_owns_it(store: Store) -> None:
    store.apply("one", pod(containers=[{"name": "web", "image": "a"}, {"name": "log", "image": "b"}]))
    store.apply("two", pod(containers=[{"name": "log", "tty": True}]))
    container_of(store.value)["imagePullPolicy"] = "Always"
    assert store.apply("one", pod(hostname="h")) == pod(containers=[{"name": "log", "tty": True}], hostname="h")


def test_new_volume_source_replaces_the_old_one(store: Store) -> None:
    store.apply("one", pod(volumes=[{"name": "v", "configMap": {"name": "c"}}]))
    store.value["spec"]["volumes"][0]["configMap"]["defaultMode"] = 420
    assert store.apply("one", pod(volumes=[{"name": "v", "emptyDir": {}}])) == pod(
        volumes=[{"name": "v", "emptyDir": {}}]
    )


# -- lists ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("live", "config", "merged"),
    [("abc", "xc", "abxc"), ("abc", "ca", "bca"), ("ab", "x", "abx"), ("", "ab", "ab"), ("abcd", "db", "acdb")],
)
def test_applied_items_keep_their_relative_order(live: str, config: str, merged: str) -> None:
    def env(names: str) -> Value:
        return web(env=[{"name": name} for name in names])

    store = Store(layout_of(Pod), env(live), (by("other").entry({"f:spec": {}}),))
    assert store.apply("me", env(config)) == env(merged)


def test_ports_are_keyed_by_number_and_protocol() -> None:
    store = Store(layout_of(Service))
    store.apply("one", {"spec": {"ports": [{"port": 53, "name": "a"}, {"port": 53, "protocol": "UDP", "name": "b"}]}})
    store.apply("two", {"spec": {"ports": [{"port": 53, "protocol": "TCP", "targetPort": 5353}]}})
    assert store.value["spec"]["ports"] == [
        {"port": 53, "protocol": "TCP", "name": "a", "targetPort": 5353},
        {"port": 53, "protocol": "UDP", "name": "b"},
    ]


def test_duplicate_items_can_be_stored_but_not_applied(store: Store) -> None:
    twice = web(env=[{"name": "A", "value": "1"}, {"name": "A", "value": "2"}])
    store.apply("one", pod(hostname="h"))
    store.update("edit", {"spec": {**twice["spec"], "hostname": "h"}})
    assert store.apply("one", pod(hostname="i"))["spec"] == {**twice["spec"], "hostname": "i"}
    with pytest.raises(BadRequest) as caught:
        store.apply("one", twice)
    assert caught.value.message == '.spec.containers[name="web"].env: duplicate entries for key [name="A"]'


# -- kinds without a class -----------------------------------------------------------------------------------


def test_schema_defines_granularity_for_kinds_without_a_class() -> None:
    def field(name: str, shape: Shape, **more: Any) -> FieldInfo:
        return FieldInfo(name=name, attribute=name, shape=shape, required=False, **more)

    item = Shape(form="object", fields={"id": field("id", Shape(form="scalar")), "n": field("n", Shape(form="scalar"))})
    known = {
        "items": field("items", Shape(form="list", item=item), list_type="map", map_keys=("id",)),
        "whole": field("whole", Shape(form="object", fields={}), atomic=True),
    }
    store = Store(Layout(Shape(form="object", fields=known)))
    store.apply("one", {"items": [{"id": "a", "n": 1}], "whole": {"x": 1}, "unknown": {"x": [1], "y": 1}})
    assert store.managed["one"] == {
        "f:items": {'k:{"id":"a"}': {".": {}, "f:id": {}, "f:n": {}}},
        "f:whole": {},
        "f:unknown": {"f:x": {}, "f:y": {}},
    }


# -- properties ----------------------------------------------------------------------------------------------

names = st.sampled_from("abc")
configs = st.fixed_dictionaries(
    {},
    optional={
        "metadata": st.fixed_dictionaries(
            {}, optional={"labels": st.dictionaries(names, names), "finalizers": st.lists(names, unique=True)}
        ),
        "spec": st.fixed_dictionaries(
            {},
            optional={
                "hostname": names,
                "nodeSelector": st.dictionaries(names, names),
                "containers": st.lists(
                    st.fixed_dictionaries(
                        {"name": names},
                        optional={
                            "image": names,
                            "args": st.lists(names, max_size=2),
                            "env": st.lists(
                                st.fixed_dictionaries({"name": names}, optional={"value": names}),
                                unique_by=lambda item: item["name"],
                                max_size=3,
                            ),
                        },
                    ),
                    unique_by=lambda item: item["name"],
                    max_size=3,
                ),
            },
        ),
    },
)


@settings(max_examples=200, deadline=None)
@given(st.lists(st.tuples(st.sampled_from(["one", "two", "edit"]), configs), min_size=1, max_size=6))
def test_object_and_managed_fields_agree_after_any_history(history: list[tuple[str, Value]]) -> None:
    store = Store(layout_of(Pod))
    for manager, config in history:
        if manager == "edit":
            store.update(manager, config)
            continue
        store.apply(manager, config, force=True)
        output = fields_of_value(store.layout, config)
        there = fields_of_value(store.layout, store.value, all_levels=True)
        assert difference(output, there) == {}
        before = store.value, store.entries
        assert (store.apply(manager, config), store.entries) == before
    everything: Value = {}
    for fields in store.managed.values():
        everything = union(everything, fields)
    assert difference(everything, fields_of_value(store.layout, store.value, all_levels=True)) == {}
