"""Tests that server-side apply removes fields that were dropped from the manifest, whichever manager wrote them.

Repeated list keys are kept as they are in the file.
"""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.apply import managers
from orchestr8.api.apply.last_applied import KUBECTL, with_last_applied
from orchestr8.api.apply.layout import layout_of
from orchestr8.api.apply.managers import FieldManager
from orchestr8.api.apply.server_side import (
    take_over_dropped,
    with_repeated_keys,
    without_dropped,
    without_repeated_keys,
)
from orchestr8.api.encoding import codec
from orchestr8.api.workloads.replicas import Deployment

LAYOUT = layout_of(Deployment)
NOW = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)

names = st.sampled_from(["a", "b", "c", "d"])
env = st.dictionaries(names, st.sampled_from(["1", "2"]), max_size=3).map(
    lambda variables: [{"name": name, "value": value} for name, value in variables.items()]
)
containers = st.dictionaries(names, st.tuples(st.sampled_from(["i:1", "i:2"]), env), min_size=1, max_size=3).map(
    lambda by_name: [
        {"name": name, "image": image, **({"env": variables} if variables else {})}
        for name, (image, variables) in by_name.items()
    ]
)
manifests = st.builds(
    lambda containers, labels, extra: {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", **({"labels": labels} if labels else {})},
        "spec": {"template": {"spec": {"containers": containers}}, **extra},
    },
    containers,
    st.dictionaries(names, names, max_size=3),
    st.dictionaries(st.sampled_from(["minReadySeconds", "revisionHistoryLimit"]), st.integers(1, 3), max_size=2),
)


def writer(manager: str, operation: Any = "Update") -> FieldManager:
    return FieldManager(manager=manager, operation=operation, api_version="apps/v1", now=NOW)


def output(document: Any) -> Any:
    metadata = {name: item for name, item in document["metadata"].items() if name not in ("name", "managedFields")}
    return {"metadata": metadata, "spec": document["spec"]}


def stored(value: Any) -> Any:
    """Return the value without empty maps and lists, which the API treats as absent."""
    if isinstance(value, dict):
        return {name: below for name, item in value.items() if (below := stored(item)) not in ({}, [])}
    return [stored(item) for item in value] if isinstance(value, list) else value


def live_of(value: Any, entries: managers.Entries) -> Any:
    return {**value, "metadata": {**value["metadata"], "managedFields": [codec.to_builtins(each) for each in entries]}}


@settings(max_examples=100, deadline=None)
@given(manifests, manifests, st.sampled_from(["kubectl-client-side-apply", "kubectl-create", "python"]))
def test_object_matches_the_new_manifest_regardless_of_the_last_manager(before: Any, now: Any, who: str) -> None:
    value = with_last_applied(before)
    live = live_of(value, managers.after_create(LAYOUT, {}, output(value), writer(who)))
    live["metadata"]["labels"] = {**live["metadata"].get("labels", {}), "theirs": "1"}
    entries = take_over_dropped(live, now)
    wanted = output(with_last_applied(now))
    wanted["metadata"]["labels"] = {**wanted["metadata"].get("labels", {}), "theirs": "1"}

    metadata, _ = codec.read_metadata({"managedFields": entries or live["metadata"]["managedFields"]})
    config, applier = output(with_last_applied(now)), writer(KUBECTL, "Apply")
    after, _ = managers.after_apply(LAYOUT, output(live), config, metadata.managed_fields, applier, force=True)
    assert stored(after) == wanted

    if entries:  # a dry run cannot transfer field ownership first
        metadata, _ = codec.read_metadata(live["metadata"])
        shown, _ = managers.after_apply(LAYOUT, output(live), config, metadata.managed_fields, applier, force=True)
        assert stored(without_dropped(shown, now, entries)) == wanted


def test_fields_written_through_a_subresource_are_not_taken_over() -> None:
    value = with_last_applied(
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"}, "spec": {"replicas": 1}}
    )
    scaler = {"manager": "kube-controller-manager", "operation": "Update", "subresource": "scale"}
    live = live_of(value, ())
    live["metadata"]["managedFields"] = [{**scaler, "fieldsV1": {"f:spec": {"f:replicas": {}}}}]
    assert take_over_dropped(live, {**value, "spec": {}}) == []


@pytest.mark.parametrize("theirs", [[], [{"name": "T", "value": "1"}]])
def test_list_with_a_repeated_key_is_kept_as_in_the_file(theirs: list[Any]) -> None:
    def with_env(*items: Any) -> Any:
        containers = [{"name": "log", "image": "l"}, {"name": "web", "env": list(items)}]
        return {"spec": {"template": {"spec": {"containers": containers}}}}

    mode = [{"name": "MODE", "value": value} for value in ("test", "live")]
    config = with_env(*mode, {"name": "X"})
    once = without_repeated_keys(LAYOUT, config)
    assert once == with_env(mode[1], {"name": "X"})
    assert with_repeated_keys(LAYOUT, with_env(mode[1], {"name": "X"}, *theirs), config) == with_env(
        *mode, {"name": "X"}, *theirs
    )
