"""Each migration converts its old shape, and leaves today's shape and other users' objects alone."""

from __future__ import annotations

import base64
import json
import pkgutil

import pytest

from orchestr8.api import kinds
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.encoding import codec
from orchestr8.api.operation import API_VERSION, STORED_KIND, Operation
from orchestr8.api.storage.volume import PersistentVolume, stale_nodes
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master import migrations
from orchestr8.master.controllers.workloads.revisions import current_replica_set
from orchestr8.master.migrations import table
from orchestr8.master.migrations.migration import Migration
from orchestr8.master.state.batches import put, transaction
from orchestr8.store.command import RaiseLevel, Txn
from orchestr8.store.state import State
from tests.releases import RELEASES, load_state
from tests.support.store.build import run
from tests.support.upgrade.old_objects import database, released_script, script_of

CONVERTED_KINDS = {"175e209e": {"ConfigMap"}, "feb1bfb6": {"Deployment", "ReplicaSet", STORED_KIND}}
THEN, LATER = "2026-12-20T10:00:00Z", "2026-12-21T10:00:00Z"


def made(kind, name, namespace="", metadata=None, /, **fields):
    meta = {"name": name, "namespace": namespace, "uid": f"uid-{name}", "creationTimestamp": THEN, **(metadata or {})}
    return codec.from_builtins(kind, {"metadata": meta, **fields})


def stored(*objects):
    state = State(kinds.LEVEL)
    assert not run(state, Txn("", (), tuple(map(put, objects))))[0].error
    return state


def migrated(*objects):
    state = stored(*objects)
    for step in table.pending_steps(state.view()):
        assert not run(state, transaction("", [step]))[0].error
    assert table.pending_steps(state.view()) == []
    return state.view()


def encoded(value):
    return base64.b64encode(json.dumps(value).encode()).decode()


def test_the_table_has_every_module_in_the_order_of_their_numbers():
    names = sorted(each.name for each in pkgutil.iter_modules(migrations.__path__) if each.name[1].isdigit())
    assert [int(each[1:3]) for each in names] == list(range(1, len(names) + 1))
    assert [each.convert.__module__.rpartition(".")[2] for each in table.MIGRATIONS] == names
    assert max(each.level for each in (*table.MIGRATIONS, *kinds.KINDS)) == kinds.LEVEL


@pytest.mark.parametrize("release", RELEASES)
def test_the_state_of_a_release_is_converted_without_a_rollout(release):
    def running(view):
        sets = view.list(ReplicaSet)
        current = (current_replica_set(each, sets) for each in view.list(Deployment))
        return [each and each.metadata.uid for each in current], [each.revision for each in view.stored_list("Pod")]

    state = load_state(release)
    run(state, RaiseLevel("raise", kinds.BASE_LEVEL))
    before, steps = running(state.view()), table.pending_steps(state.view())
    assert not any(each.error for each in run(state, *(transaction("", [step]) for step in steps)))
    assert table.pending_steps(state.view()) == [] and running(state.view()) == before
    changed = {write.key.kind for step in steps for write in step.writes}
    assert changed == CONVERTED_KINDS.get(release, set())


def test_only_our_caddy_configuration_is_deleted():
    data = {"caddy.json": encoded({})}
    view = migrated(*(made("Secret", "orchestr8-ingress", each, data=data) for each in ("kube-system", "shop")))
    assert [each.metadata.namespace for each in view.list(Secret)] == ["shop"]


def test_the_node_of_an_old_copy_joins_the_stale_nodes():
    annotations = {"orchestr8.io/left-on": "w1", "orchestr8.io/stale-on": "w2"}
    (volume,) = migrated(made("PersistentVolume", "a", "", {"annotations": annotations})).list(PersistentVolume)
    assert (stale_nodes(volume), list(volume.metadata.annotations)) == ({"w1", "w2"}, ["orchestr8.io/stale-on"])


@pytest.mark.parametrize(
    ("created", "error", "owners"),
    [(THEN, "", [["uid-shop"]]), (LATER, "", []), (None, "", []), (THEN, "the source's namespace was deleted", [])],
)
def test_a_source_belongs_only_to_the_namespace_that_it_was_added_to(created, error, owners):
    source = {"namespace": "shop", "owner": {"since": THEN}, "status": {"error": error}}
    record = made("ConfigMap", "orchestr8-source.shop.web", "kube-system", data={"source.json": json.dumps(source)})
    namespaces = [made("Namespace", "shop", "", {"creationTimestamp": created})] if created else []
    records = migrated(record, *namespaces).list(ConfigMap)
    assert [[owner.uid for owner in each.metadata.owner_references] for each in records] == owners


def test_a_source_owns_the_stored_keys_of_its_secret():
    fields = {"f:stringData": {"f:a": {}}, "f:data": {"f:b": {}}}
    entries = [{"manager": each, "operation": "Apply", "fieldsV1": fields} for each in ("orchestr8-source/a", "helm")]
    (secret,) = migrated(made("Secret", "keys", "shop", {"managedFields": entries})).list(Secret)
    converted = [each["fieldsV1"] for each in codec.to_builtins(secret)["metadata"]["managedFields"]]
    assert converted == [{"f:data": {"f:a": {}, "f:b": {}}}, fields]


@pytest.mark.parametrize(("recorded", "since"), [({}, THEN), ({"since": LATER}, LATER)])
def test_a_channel_was_owned_since_its_record_was_created(recorded, since):
    data = {"owner.json": json.dumps({"owner": {"user": "jo", **recorded}, "version": "1"})}
    (record,) = migrated(made("ConfigMap", "orchestr8-channel-owner-1", "kube-system", data=data)).list(ConfigMap)
    assert json.loads(record.data["owner.json"]) == {"owner": {"user": "jo", "since": since}, "version": "1"}


def test_an_operation_gets_the_fields_that_were_not_recorded():
    status = {"phase": "Running", "seal": "x", "committed": True, "stopsTarget": True}
    metadata = {"name": "a", "namespace": "shop", "creationTimestamp": THEN}
    fields = {"metadata": metadata, "spec": {"type": "Release", "target": "deployment/web"}, "status": status}
    document = {"apiVersion": API_VERSION, "kind": "Operation", **fields}
    view = migrated(codec.decode(STORED_KIND, json.dumps(document).encode()))
    operation = Operation.of(view.stored(STORED_KIND, "shop", "a").obj)
    assert (operation.stopped_deployment, operation.status.uses) == ("web", ())
    assert operation.status.credential_issued_after == operation.obj.metadata.created_seconds - 1


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"websecure.address": ":8443", "web.address": "0.0.0.0:80/tcp"}, {"websecure": ":443", "web": ":80"}),
        ({"admin.address": ":8080", "web.address": "127.0.0.1:80"}, {"admin": "private", "web": "private"}),
        ({"web.address": ":80", "metrics.address": "private"}, {"web": ":80", "metrics": "private"}),
        ({}, {"web": ":80", "http": ":80", "websecure": ":443", "web-secure": ":443", "https": ":443"}),
    ],
)
def test_traefik_entry_points_get_their_public_ports(settings, expected):
    setup = {"settings": {f"entrypoints.{key}": value for key, value in settings.items()}, "middlewares": {"a": "b"}}
    labels = {"labels": {"compose.orchestr8.io/routes-of": "shop"}}
    (secret,) = migrated(made("Secret", "setup", "shop", labels, data={"setup.json": encoded(setup)})).list(Secret)
    converted = json.loads(secret.data["setup.json"])
    addresses = {key.split(".")[1]: value for key, value in converted["settings"].items() if key.endswith("address")}
    assert (addresses, converted["middlewares"]) == (expected, {"a": "b"})
    assert converted["settings"].get("entrypoints.websecure.http.tls") == (None if settings else "True")


@pytest.mark.parametrize("engine", ["postgres", "mariadb"])
def test_a_released_script_is_replaced_unless_it_was_edited(engine):
    scripts = {"a": released_script(engine), "b": f"{released_script(engine)}# mine"}
    objects = [
        codec.from_builtins("Deployment", database(*each, namespace="shop", uid=each[0])) for each in scripts.items()
    ]
    expected = [ENGINES[engine].start, scripts["b"]]
    assert list(map(script_of, migrated(*objects).list(Deployment))) == expected
    assert [script_of(table.convert_request("Deployment", each, stored().view())) for each in objects] == expected


def test_a_deployment_changes_in_one_transaction_with_its_replica_sets():
    script = released_script("postgres")
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "db", "uid": "db", "controller": True}
    documents = [
        database("db", script, uid="db"),
        database("other", script, uid="other"),
        database("db-1", script, "ReplicaSet", uid="db-1", ownerReferences=[owner]),
    ]
    state = stored(
        *(
            codec.from_builtins(each["kind"], each | {"metadata": each["metadata"] | {"namespace": "shop"}})
            for each in documents
        )
    )
    steps = table.pending_steps(state.view())
    assert [[write.key.name for write in step.writes] for step in steps] == [["db", "db-1"], ["other"]]


def test_a_migration_that_the_previous_release_cannot_read_waits_for_its_level(monkeypatch):
    def convert(record, view):
        return codec.from_builtins("ConfigMap", codec.to_builtins(record) | {"data": {"new": "1"}})

    later = Migration(kinds=("ConfigMap",), marker="old", convert=convert, is_exported=True, level=kinds.LEVEL + 1)
    monkeypatch.setattr(table, "MIGRATIONS", (*table.MIGRATIONS, later))
    state = stored(record := made("ConfigMap", "a", "shop", data={"old": "1"}))
    assert table.is_any_waiting(view := state.view())
    assert (table.pending_steps(view), table.convert_request("ConfigMap", record, view)) == ([], record)
    run(state, RaiseLevel("raise", later.level))
    assert not table.is_any_waiting(view := state.view())
    assert len(table.pending_steps(view)) == 1
    assert table.convert_request("ConfigMap", record, view).data == {"new": "1"}
