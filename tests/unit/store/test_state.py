from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ManagedFieldsEntry, ObjectMeta, OwnerReference, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BY_CODE
from orchestr8.store.command import (
    ABSENT,
    PRESENT,
    Compare,
    Delete,
    Key,
    LeaderClaim,
    Put,
    RaiseLevel,
    Txn,
    encode_batch,
)
from orchestr8.store.state import State
from tests.support.store.build import config_map, delete, expect, filled, key, pod, put, run, txn

EPOCH = datetime(2026, 1, 1, tzinfo=UTC)


def test_a_put_can_be_read_back_at_its_revision() -> None:
    state = filled(pod("a"))
    stored = state.view().get(Pod, "default", "a")
    assert stored is not None
    assert stored.metadata.resource_version == "1"
    assert stored.spec.containers[0].image == "web:1"


def test_unknown_fields_are_stored_unchanged() -> None:
    """States must stay equal when a new field reaches masters of the old version during an upgrade."""
    spec = {"containers": [{"image": "web:1", "later": [1, {"b": 2, "a": 1}], "name": "a"}], "later": {"x": None}}
    metadata = {"labels": {"b": "1", "a": "2"}, "later": 1.50, "name": "a", "namespace": "default", "uid": "u"}
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    state = State()
    run(state, txn(Put(Key("Pod", "default", "a"), json.dumps(body, separators=(",", ":")).encode())))
    stored = state.view().stored("Pod", "default", "a")
    assert stored is not None and json.loads(stored.json) == {
        **body,
        "metadata": {**metadata, "resourceVersion": "1"},
    }
    assert b'"later":[1,{"b":2,"a":1}]' in stored.json, "byte for byte"
    assert State.load(state.dump()).digest() == state.digest()


def test_each_write_of_a_transaction_has_a_revision_of_its_own() -> None:
    state = State()
    (result,) = run(state, txn(put(pod("a")), put(pod("b")), put(pod("a"))))
    assert result.revision == 3
    assert [(change.revision, change.key.name) for change in state.since(0)] == [(1, "a"), (2, "b"), (3, "a")]


def test_a_transaction_that_fails_changes_nothing() -> None:
    state = filled(pod("a"))
    before = state.digest()
    for bad in (
        txn(put(pod("b")), compares=(expect(pod("a"), ABSENT),)),
        txn(put(pod("b")), Delete(Key("Pod", "default", "missing"))),
        txn(put(pod("b")), Put(Key("Pod", "default", "c"), b"{")),
        txn(put(pod("b")), Put(Key("Nonsense", "", "c"), b"{}")),
    ):
        (result,) = run(state, bad)
        assert result.error in BY_CODE
    assert state.digest() == before
    assert state.view().get(Pod, "default", "b") is None


@pytest.mark.parametrize(
    ("compare", "error"),
    [
        (Compare(Key("Pod", "default", "a"), ABSENT), "AlreadyExists"),
        (Compare(Key("Pod", "default", "a"), 1), ""),
        (Compare(Key("Pod", "default", "a"), 7), "Conflict"),
        (Compare(Key("Pod", "default", "a"), PRESENT), ""),
        (Compare(Key("Pod", "default", "b"), PRESENT), "NotFound"),
        (Compare(Key("Pod", "default", "b"), 7), "NotFound"),
        (Compare(Key("Pod", "default", "b"), ABSENT), ""),
    ],
)
def test_compares_guard_a_transaction(compare: Compare, error: str) -> None:
    (result,) = run(filled(pod("a")), txn(compares=(compare,)))
    assert result.error == error


def test_retry_returns_the_first_result_and_is_applied_once() -> None:
    state = State()
    create = txn(put(pod("a")), request_id="r1", compares=(expect(pod("a"), ABSENT),))
    first, second = run(state, create, create)
    assert (first.error, first.revision) == ("", 1)
    assert second == first
    run(state, txn(delete(pod("a"))))
    assert run(state, create) == [first]
    assert state.view().list(Pod) == []


def test_retry_of_a_rejected_transaction_is_rejected_again() -> None:
    state = filled(pod("a"))
    create = txn(put(pod("a")), request_id="r1", compares=(expect(pod("a"), ABSENT),))
    assert [result.error for result in run(state, create)] == ["AlreadyExists"]
    run(state, txn(delete(pod("a"))))
    assert [result.error for result in run(state, create)] == ["AlreadyExists"]


def test_the_oldest_request_ids_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REQUEST_IDS_KEPT", 2)
    state = State()
    for request_id in ("r1", "r2", "r3"):
        run(state, txn(put(pod("a")), request_id=request_id))
    assert run(state, txn(put(pod("a")), request_id="r2"))[0].revision == 2
    assert run(state, txn(put(pod("a")), request_id="r1"))[0].revision == 4


def test_stale_leader_claim_is_rejected() -> None:
    state = State()
    first, second = run(state, LeaderClaim("c1", "m1"), LeaderClaim("c2", "m2"))
    assert (first.claim, second.claim) == (1, 2)
    dead, alive = run(state, txn(put(pod("a")), claim=1), txn(put(pod("a")), claim=2))
    assert (dead.error, alive.error) == ("Conflict", "")
    assert "m2" in dead.message


def test_object_limit_rejects_creates_but_allows_updates_and_deletes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STORE_OBJECTS", 2)
    state = filled(pod("a"), pod("b"))
    assert run(state, txn(put(pod("c"))))[0].error == "LimitExceeded"
    assert run(state, txn(put(pod("a", labels={"x": "y"}))))[0].error == ""
    assert run(state, txn(delete(pod("a")), put(pod("c"))))[0].error == ""
    assert run(state, txn(delete(pod("b"))))[0].error == ""


def test_byte_limit_allows_deletes_and_deletion_marks(monkeypatch: pytest.MonkeyPatch) -> None:
    state = filled(pod("a"), pod("b"))
    monkeypatch.setattr(limits, "STORE_BYTES", 10)
    monkeypatch.setattr("orchestr8.store.state._UPDATE_HEADROOM_BYTES", 0)
    assert run(state, txn(put(pod("c"))))[0].error == "LimitExceeded"
    assert run(state, txn(put(pod("a", labels={"x": "y"}))))[0].error == "LimitExceeded"
    marked = {"deletion_timestamp": EPOCH, "finalizers": ("wait",)}
    assert run(state, txn(put(pod("a", **marked))))[0].error == ""
    assert run(state, txn(delete(pod("b"))))[0].error == ""


def test_large_cluster_has_a_larger_store(monkeypatch):
    nodes = [Node(metadata=ObjectMeta(name=f"w{number}")) for number in range(limits.LARGE_CLUSTER_NODES)]
    small, large = filled(*nodes[1:]), filled(*nodes)
    monkeypatch.setattr(limits, "STORE_BYTES", 10)
    assert [run(state, txn(put(pod("a"))))[0].error for state in (small, large)] == ["LimitExceeded", ""]
    monkeypatch.setattr(limits, "LARGE_STORE_BYTES", 20)
    assert run(large, txn(put(pod("b"))))[0].error == "LimitExceeded"


def test_object_that_does_not_match_its_key_is_rejected() -> None:
    state = State()
    wrong = Put(Key("Pod", "default", "b"), put(pod("a")).data)
    assert run(state, txn(wrong))[0].error == "Invalid"


@pytest.mark.parametrize(
    "wrong", [Key("Pod", "", "a"), Key("Node", "default", "a"), Key("SelfSubjectReview", "", "a"), Key("Pod", "x", "")]
)
def test_key_with_a_wrong_scope_or_unstored_kind_is_rejected(wrong: Key) -> None:
    metadata = {"name": wrong.name, **({"namespace": wrong.namespace} if wrong.namespace else {})}
    (result,) = run(State(), txn(Put(wrong, msgspec.json.encode({"kind": wrong.kind, "metadata": metadata}))))
    assert result.error in ("Invalid", "BadRequest")


@pytest.mark.parametrize(("depth", "error"), [(20, ""), (63, "BadRequest"), (100_000, "BadRequest")])
def test_depth_limit_does_not_depend_on_the_stack(depth: int, error: str) -> None:
    nested = b'{"a":' * depth + b'"]]]}}}[[["' + b"}" * depth
    data = b'{"metadata":{"name":"a","namespace":"default","managedFields":[' + nested + b"]}}"
    (result,) = run(State(), txn(Put(Key("Pod", "default", "a"), data)))
    assert result.error == error


# -- properties -----------------------------------------------------------------------------------------

_names = st.sampled_from(["a", "b", "c"])
_objects = st.one_of(
    st.builds(
        pod,
        _names,
        namespace=st.sampled_from(["x", "y"]),
        node=st.sampled_from([None, "n1", "n2"]),
        labels=st.dictionaries(_names, _names),
    ),
    st.builds(config_map, _names, namespace=st.sampled_from(["x", "y"]), a=st.text()),
)
_keys = st.builds(Key, st.sampled_from(["Pod", "ConfigMap", "Odd", ""]), st.sampled_from(["x", ""]), _names)
_writes = st.one_of(
    st.builds(put, _objects), st.builds(delete, _objects), st.builds(Put, _keys, st.binary()), st.builds(Delete, _keys)
)
_compares = st.builds(Compare, st.one_of(_keys, st.builds(key, _objects)), st.integers(-2, 12))
_commands = st.one_of(
    st.builds(
        Txn,
        st.sampled_from(["", "r1", "r2"]),
        st.lists(_compares, max_size=1).map(tuple),
        st.lists(_writes, max_size=4).map(tuple),
        st.integers(0, 2),
    ),
    st.builds(LeaderClaim, st.sampled_from(["", "c1"]), st.text()),
)
_logs = st.lists(st.lists(_commands, max_size=3), max_size=8)


@given(st.binary())
def test_undecodable_entry_changes_nothing(entry: bytes) -> None:
    state = filled(pod("a"))
    before = state.digest()
    results = state.apply(entry)
    if any(result.error == "BadRequest" for result in results):
        assert state.digest() == before


_fields = st.sampled_from(
    ["kind", "labels", "ownerReferences", "finalizers", "managedFields", "deletionTimestamp", "uid", "spec", "status"]
)
_json = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.just("2026-01-01T00:00:00Z"),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_fields | st.text(), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.slow
@given(
    st.sampled_from(["Pod", "Event", "Lease", "Secret", "ConfigMap"]),
    st.dictionaries(_fields, _json),
    st.dictionaries(_fields, _json),
)
def test_any_json_is_stored_or_rejected(kind: str, meta: dict[str, Any], rest: dict[str, Any]) -> None:
    state = State()
    body = {**rest, "metadata": {**meta, "name": "a", "namespace": "x"}}
    (result,) = run(state, txn(Put(Key(kind, "x", "a"), json.dumps(body).encode())))
    assert (state.count == 0) == bool(result.error)
    assert State.load(state.dump()).digest() == state.digest()


@given(_logs)
def test_any_log_gives_the_same_results_and_digest_everywhere(log: list[list[Any]]) -> None:
    first, second = State(), State()
    for commands in log:
        results = run(first, *commands)
        assert len(results) == len(commands)
        assert run(second, *commands) == results
    assert first.digest() == second.digest()


@given(_logs, st.integers(0, 200), st.integers(1, 255))
def test_corrupt_log_entry_does_not_crash(log: list[list[Any]], place: int, flip: int) -> None:
    state = State()
    for commands in log:
        entry = bytearray(encode_batch(commands))
        entry[place % len(entry)] ^= flip
        assert state.apply(bytes(entry)) is not None


@pytest.mark.slow
@given(_logs)
def test_a_snapshot_taken_anywhere_in_a_log_leads_to_the_same_state(log: list[list[Any]]) -> None:
    whole, half = State(), State()
    for commands in log[: len(log) // 2]:
        run(half, *commands)
    loaded = State.load(half.dump())
    assert loaded.digest() == half.digest()
    for commands in log[: len(log) // 2]:
        run(whole, *commands)
    for commands in log[len(log) // 2 :]:
        assert run(whole, *commands) == run(loaded, *commands)
    assert whole.digest() == loaded.digest()


@pytest.mark.slow
@given(_logs)
def test_indexes_agree_with_a_full_search(log: list[list[Any]]) -> None:
    state = State()
    for commands in log:
        run(state, *commands)
    view = state.view()
    pods = view.list(Pod)
    assert pods == sorted(pods, key=lambda each: (each.metadata.namespace, each.metadata.name))
    for node in ("n1", "n2"):
        assert view.pods_on(node) == [each for each in pods if each.spec.node_name == node]
    assert len(pods) + len(view.list(ConfigMap)) == state.count
    assert {(stored.key, stored.json) for stored in view.stored_list("Pod")} == {
        (key(each), view.stored("Pod", each.metadata.namespace or "", each.metadata.name or "").json)  # type: ignore[union-attr]
        for each in pods
    }


_metas = st.fixed_dictionaries(
    {},
    optional={
        "annotations": st.dictionaries(st.text(), st.text(), max_size=2),
        "creation_timestamp": st.just(EPOCH),
        "deletion_grace_period_seconds": st.integers(0, 9),
        "generate_name": st.text(),
        "generation": st.integers(1, 9),
        "labels": st.dictionaries(_names, _names),
        "managed_fields": st.just(
            (ManagedFieldsEntry(manager="resourceVersion", fields_v1=msgspec.Raw(b'{"resourceVersion":"1"}')),)
        ),
        "owner_references": st.just((OwnerReference(name="o", uid="u"),)),
        "resource_version": st.sampled_from(["1", "7"]),
        "uid": st.text(),
    },
)


@given(_objects, _metas)
def test_stored_json_equals_the_encoding_with_its_revision(obj: Any, meta: dict[str, Any]) -> None:
    """Masters of earlier versions re-encode the object, and all masters must get the same bytes."""
    obj = with_metadata(obj, **meta)
    (kept,) = filled(obj).view().stored_list(obj.kind)
    assert kept.json == codec.encode(with_metadata(obj, resource_version="1")) == codec.encode(kept.obj)


@pytest.mark.slow
@given(_logs)
def test_state_can_be_read_at_every_past_revision(log: list[list[Any]]) -> None:
    state = State()
    seen = {0: ([], [])}
    for commands in log:
        for command in commands:
            run(state, command)
            view = state.view()
            seen[state.revision] = (view.list(Pod), view.pods_on("n1"))
    for revision, (pods, on_node) in seen.items():
        past = state.view().at(revision)
        assert past.revision == revision
        assert past.list(Pod) == pods
        assert past.list(Pod, "x") == [each for each in pods if each.metadata.namespace == "x"]
        assert past.pods_on("n1") == on_node


@pytest.mark.slow
@given(_logs, st.sampled_from(["", "x", "y"]), st.sampled_from(["", "a", "b"]), st.integers(1, 3))
def test_pages_match_the_full_list_at_every_revision(
    log: list[list[Any]], namespace: str, name: str, limit: int
) -> None:
    state = State()
    for commands in log:
        for command in commands:
            run(state, command)
    for revision in range(state.revision + 1):
        view = state.view().at(revision)
        for chosen in (None, "x"):
            behind = [each for each in view.stored_list("Pod", chosen) if each.key[1:] > (namespace, name)]
            page, remaining = view.stored_page("Pod", chosen, (namespace, name), limit)
            assert (page, remaining) == (behind[:limit], len(behind[limit:]))


def of_new_kind(name: str) -> Put:
    key = Key("StatefulSet", "default", name)
    return Put(key, msgspec.json.encode({"kind": key.kind, "metadata": {"name": name, "namespace": "default"}}))


def test_kind_above_the_level_gets_the_unknown_kind_error() -> None:
    """The messages must be equal, because results are part of the state and of its digest."""
    state = State()
    (unknown,) = run(state, txn(Put(Key("Nonsense", "default", "a"), b"{}")))
    (above,) = run(state, txn(of_new_kind("a")))
    assert (above.error, above.message) == (unknown.error, unknown.message.replace("Nonsense", "StatefulSet"))
    (missing,) = run(state, txn(Delete(Key("StatefulSet", "default", "a"))))
    assert missing.message == 'StatefulSet "a" not found'


def test_level_never_decreases_and_survives_a_snapshot() -> None:
    state = State()
    before = state.digest()
    run(state, RaiseLevel("1", kinds.LEVEL))
    assert state.digest() != before
    run(state, RaiseLevel("2", 0))
    (written,) = run(state, txn(of_new_kind("a")))
    assert not written.error and state.level == kinds.LEVEL == state.view().level
    loaded = State.load(state.dump())
    assert (loaded.level, loaded.digest()) == (state.level, state.digest())


def test_author_and_time_are_in_changes_but_not_in_the_digest() -> None:
    class FirstTxn(msgspec.Struct, array_like=True, tag="txn"):
        request_id: str
        compares: tuple[Compare, ...]
        writes: tuple[Put | Delete, ...]
        claim: int = 0

    entry = encode_batch([Txn("r", (), (put(pod("a")),), author="ann", unix_millis=1_700_000_000_000)])
    ours, older = State(), State()
    ours.apply(entry)
    older.apply(msgspec.msgpack.encode(msgspec.msgpack.decode(entry, type=list[FirstTxn])))
    assert ours.digest() == older.digest()
    assert [(each.author, each.unix_millis) for each in ours.since(0)] == [("ann", 1_700_000_000_000)]
    assert [(each.author, each.unix_millis) for each in older.since(0)] == [("", 0)]
