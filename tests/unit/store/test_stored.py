"""Tests of the cache of decoded objects."""

from __future__ import annotations

import tracemalloc

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.custom.definition import CustomResourceDefinition, schemas_of
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.store.command import Key
from orchestr8.store.stored import DecodedCache, from_put

KEY = Key("ConfigMap", "a", "b")


def encoded(size_bytes):
    return codec.encode(ConfigMap(metadata=ObjectMeta(name="b", namespace="a"), data={"text": "x" * size_bytes}))


def test_replaced_versions_of_a_large_object_do_not_accumulate():
    cache, data = DecodedCache(), encoded(limits.MIB)
    tracemalloc.start()
    try:
        for revision in range(1, 401):
            from_put(KEY, data, revision, cache, 99)
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held_bytes < 3 * limits.DECODED_BYTES  # the JSON, its spare capacity and the decoded form


def test_small_objects_stay_decoded_after_large_ones_were_evicted():
    cache, data = DecodedCache(), encoded(limits.MIB)
    for revision in range(1, 201):
        from_put(KEY, data, revision, cache, 99)
    small = [from_put(KEY, encoded(10), revision, cache, 99) for revision in range(201, 301)]
    decoded = [each.obj for each in small]
    assert all(each.obj is obj for each, obj in zip(small, decoded, strict=True))


def test_replaced_versions_do_not_displace_a_current_object():
    cache = DecodedCache(max_objects=10)
    current = from_put(KEY, encoded(10), 1, cache, 99)
    decoded = current.obj
    for revision in range(2, 100):
        cache.retire(from_put(KEY, encoded(10), revision, cache, 99))
    assert current.obj is decoded


def test_replaced_versions_are_compressed_and_read_back_exactly():
    cache, sizes = DecodedCache(), [2_000 + number for number in range(3_000)]
    tracemalloc.start()
    try:
        versions = [from_put(KEY, encoded(size), size, cache, 99) for size in sizes]
        for each in versions:
            cache.retire(each)
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held_bytes < sum(sizes) / 3
    for size, each in zip(sizes, versions, strict=True):
        original = from_put(KEY, encoded(size), size, cache, 99)
        assert (each.json, each.obj) == (original.json, original.obj)


def test_older_events_are_compressed_and_read_back_exactly():
    def event(number, cache):
        document = {"metadata": {"name": f"e{number}", "namespace": "a"}, "message": str(list(range(300)))}
        return from_put(Key("Event", "a", f"e{number}"), msgspec.json.encode(document), number, cache, 99)

    cache = DecodedCache()
    tracemalloc.start()
    try:
        events = [event(number, cache) for number in range(3_000)]
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held_bytes < sum(len(each.json) for each in events) / 2
    assert [each.json for each in events] == [event(number, DecodedCache()).json for number in range(3_000)]


def test_identical_schemas_of_a_definition_are_decoded_once():
    properties = {name: {"items": {"default": value}} for name, value in zip("abcd", (1, 1, True, 1.0), strict=True)}
    versions = [{"name": name, "schema": {"openAPIV3Schema": {"properties": properties}}} for name in ("v1", "v2")]
    data = msgspec.json.encode({"metadata": {"name": "a"}, "spec": {"versions": [*versions, {"name": "v3"}]}})
    stored = from_put(Key("CustomResourceDefinition", "", "a"), data, 1, DecodedCache(), 99)
    assert isinstance(stored.obj, CustomResourceDefinition)
    first, second = (schema for _, schema, is_root in schemas_of(stored.obj) if is_root)
    assert first is second and first.properties["a"] is first.properties["b"]
    assert msgspec.json.encode(stored.obj) == msgspec.json.encode(codec.decode(stored.kind, stored.json))
