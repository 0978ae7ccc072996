"""Tests of client-side apply's three-way patch, checked with the server's strategic merge."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.apply.last_applied import LAST_APPLIED, with_last_applied
from orchestr8.api.patch.strategic import strategic_merge_patch
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.client.threeway import patch


def deployment(containers=({"name": "web", "image": "web:1"},), **spec):
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default", "labels": {"app": "web"}},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": list(containers)}},
            **spec,
        },
    }


def applied(manifest, live, cls=Deployment):
    return strategic_merge_patch(cls, live, patch(manifest, live))


def containers_of(document):
    return {each["name"]: each for each in document["spec"]["template"]["spec"]["containers"]}


def test_reapplying_produces_an_empty_patch():
    live = with_last_applied(deployment())
    assert patch(deployment(), live) == {}


def test_fields_written_by_others_are_kept():
    live = with_last_applied(deployment())
    live = {**live, "status": {"replicas": 3}, "metadata": {**live["metadata"], "uid": "u1", "resourceVersion": "7"}}
    live["metadata"]["annotations"]["deployment.kubernetes.io/revision"] = "1"
    assert patch(deployment(), live) == {}


def test_a_changed_image_patches_that_container_only():
    live = with_last_applied(deployment([{"name": "web", "image": "web:1"}, {"name": "log", "image": "log:1"}]))
    changed = deployment([{"name": "web", "image": "web:2"}, {"name": "log", "image": "log:1"}])
    output = patch(changed, live)["spec"]["template"]["spec"]
    assert output["containers"] == [{"name": "web", "image": "web:2"}]
    assert output["$setElementOrder/containers"] == [{"name": "web"}, {"name": "log"}]
    assert containers_of(applied(changed, live))["web"]["image"] == "web:2"


def test_dropped_container_is_removed_and_an_injected_one_is_kept():
    live = with_last_applied(deployment([{"name": "web", "image": "web:1"}, {"name": "log", "image": "log:1"}]))
    live["spec"]["template"]["spec"]["containers"].append({"name": "injected", "image": "mesh:1"})
    after = applied(deployment(), live)
    assert set(containers_of(after)) == {"web", "injected"}


def test_dropped_field_is_removed_and_a_foreign_one_is_kept():
    live = with_last_applied(deployment(minReadySeconds=5))
    live["spec"]["revisionHistoryLimit"] = 10
    after = applied(deployment(), live)
    assert "minReadySeconds" not in after["spec"]
    assert after["spec"]["revisionHistoryLimit"] == 10


def test_server_defaults_are_kept():
    live = with_last_applied(deployment())
    live["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "IfNotPresent"
    after = applied(deployment([{"name": "web", "image": "web:2"}]), live)
    assert containers_of(after)["web"] == {"name": "web", "image": "web:2", "imagePullPolicy": "IfNotPresent"}


def test_another_strategy_retains_only_its_own_keys():
    live = with_last_applied(deployment(strategy={"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}))
    live["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] = 0
    after = applied(deployment(strategy={"type": "Recreate"}), live)
    assert after["spec"]["strategy"] == {"type": "Recreate"}


def test_first_apply_to_an_existing_object_removes_nothing():
    live = deployment(minReadySeconds=5)
    after = applied(deployment(), live)
    assert after["spec"]["minReadySeconds"] == 5
    assert json.loads(after["metadata"]["annotations"][LAST_APPLIED])["kind"] == "Deployment"


def test_the_annotation_is_written_as_kubectl_writes_it():
    manifest = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "a", "namespace": "default"}}
    assert with_last_applied(manifest)["metadata"]["annotations"][LAST_APPLIED] == (
        '{"apiVersion":"v1","kind":"Pod","metadata":{"annotations":{},"name":"a","namespace":"default"}}\n'
    )


def test_finalizers_are_added_and_removed_one_by_one():
    def pod(*finalizers):
        metadata = {"name": "a", "namespace": "default", "finalizers": list(finalizers)}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata}

    live = with_last_applied(pod("x.io/a", "x.io/b"))
    live["metadata"]["finalizers"].append("x.io/theirs")
    after = applied(pod("x.io/b", "x.io/c"), live, Pod)
    assert set(after["metadata"]["finalizers"]) == {"x.io/b", "x.io/c", "x.io/theirs"}


def test_a_kind_without_a_model_is_merged_field_by_field():
    def thing(**spec):
        return {"apiVersion": "x.io/v1", "kind": "Thing", "metadata": {"name": "a"}, "spec": spec}

    live = with_last_applied(thing(a=1, b=[1, 2]))
    live["spec"]["theirs"] = True
    output = patch(thing(b=[2]), live)
    assert output["spec"] == {"a": None, "b": [2]}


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
        **deployment(containers, **extra),
        "metadata": {"name": "web", "namespace": "default", **({"labels": labels} if labels else {})},
    },
    containers,
    st.dictionaries(names, names, max_size=3),
    st.dictionaries(st.sampled_from(["minReadySeconds", "revisionHistoryLimit"]), st.integers(1, 3), max_size=2),
)


@pytest.mark.slow
@settings(max_examples=200)
@given(manifests, manifests)
def test_result_matches_the_manifest_whatever_was_applied_before(before, now):
    after = applied(now, with_last_applied(before))
    assert after == with_last_applied(now)
    assert patch(now, after) == {}


@settings(max_examples=100)
@given(manifests, manifests)
def test_additions_by_others_survive_every_apply(before, now):
    live = with_last_applied(before)
    live["spec"]["template"]["spec"]["containers"].append({"name": "theirs", "image": "x:1"})
    live["spec"]["progressDeadlineSeconds"] = 99
    after = applied(now, live)
    assert containers_of(after)["theirs"] == {"name": "theirs", "image": "x:1"}
    assert after["spec"]["progressDeadlineSeconds"] == 99
    assert {name: each for name, each in containers_of(after).items() if name != "theirs"} == containers_of(now)


@pytest.mark.parametrize("text", ["", "not json", "[]"])
def test_invalid_last_applied_annotation_is_ignored(text):
    live = {**deployment(), "metadata": {**deployment()["metadata"], "annotations": {LAST_APPLIED: text}}}
    assert applied(deployment(), live)["spec"] == deployment()["spec"]
