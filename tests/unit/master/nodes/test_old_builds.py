"""Tests of what the masters delete after deploys: old builds when a node needs space, and abandoned uploads."""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.meta import Object, ObjectMeta, with_metadata
from orchestr8.api.operation import RELEASE, REWIND, Operation, OperationSpec
from orchestr8.api.well_known import BUNDLE_PART, DEPLOYMENT_REVISION
from orchestr8.api.workloads.revision_list import RELEASE_OUTCOME
from orchestr8.limits import MIB
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup.expiry import BundleParts
from orchestr8.master.nodes.old_builds import choose_old_build
from orchestr8.rpc.methods.nodes import ReclaimParams
from tests.support.master.status import holding

NOW = dt.datetime(2026, 2, 1, 1, tzinfo=dt.UTC)
OWNER = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "web", "controller": True}


def build(number: int, size_bytes: int = 20 * MIB, **metadata: Any) -> Object:
    own = {"name": str(number), "labels": {BUILD_LABEL: "true"}, "creationTimestamp": f"2026-02-01T00:0{number}:00Z"}
    blobs = [{"digest": str(number), "sizeBytes": size_bytes}, {"digest": "base", "sizeBytes": 500 * MIB}]
    spec = {"names": [f"localhost/n/web:{number}"], "blobs": blobs}
    return codec.from_builtins("LoadedImage", {"metadata": own | metadata, "spec": spec})


def workload(kind: str, name: str, number: int, **metadata: Any) -> Object:
    template = {"spec": {"containers": [{"name": "web", "image": f"localhost/n/web:{number}"}]}}
    metadata |= {"name": name, "uid": name, "namespace": "n", "annotations": {DEPLOYMENT_REVISION: str(number)}}
    return codec.from_builtins(kind, {"metadata": metadata, "spec": {"replicas": 0, "template": template}})


def release(**status: Any) -> Object:
    return Operation.new(ObjectMeta(name="r", namespace="n"), OperationSpec(type=RELEASE)).with_status(**status).obj


@pytest.mark.parametrize(
    ("params", "others", "expected"),
    [
        (ReclaimParams("budget", 40 * MIB), [], ""),
        (ReclaimParams("budget", 20 * MIB), [], "3"),
        (ReclaimParams("low"), [], "3421"),
        (ReclaimParams("pressure"), [], "34215"),
        (ReclaimParams("pressure"), [release(committed=True)], "3421"),
        (ReclaimParams("pressure"), [release(message="Built localhost/n/web:3")], "4215"),
        (ReclaimParams("pressure"), [workload("ReplicaSet", "bare", 2)], "3451"),
    ],
)
def test_order_of_deletion(params: ReclaimParams, others: list[Object], expected: str) -> None:
    """Image 0 was loaded, 1 is not worth a rollback, 5 is the previous version, 6 is scaled to zero, 7 is new."""
    objects = [build(0, labels={}), build(1, 100), *map(build, range(2, 8)), workload("Deployment", "web", 6), *others]
    objects += [workload("ReplicaSet", f"web-{each}", each, ownerReferences=[OWNER]) for each in (1, 2, 5, 6)]
    order = ""
    while chosen := choose_old_build(holding(*objects), params, NOW):
        order += (name := chosen[0].metadata.name)
        lost = {"2": "12", "5": "5" if "2" in order else "125"}.get(name, "")
        assert sorted(each.describe() for each in chosen[1]) == [f"deployment/web to revision {each}" for each in lost]
        objects = [each for each in objects if each.metadata.name not in (name, *(f"web-{n}" for n in lost))]
    assert order == expected


def test_rewind_keeps_the_images_of_its_namespace() -> None:
    images = [build(each, annotations={"orchestr8.io/namespaces": "n"}) for each in (1, 2)]
    rewind = Operation.new(ObjectMeta(name="r", namespace="n"), OperationSpec(type=REWIND)).obj
    assert choose_old_build(holding(*images), ReclaimParams("pressure"), NOW)[0].metadata.name == "1"
    assert choose_old_build(holding(*images, rewind), ReclaimParams("pressure"), NOW) is None


def test_failed_release_goes_before_the_last_good_version() -> None:
    good, failed = (workload("ReplicaSet", f"web-{each}", each, ownerReferences=[OWNER]) for each in (1, 2))
    failed = with_metadata(failed, annotations={DEPLOYMENT_REVISION: "2", RELEASE_OUTCOME: "2:failed"})
    view = holding(*map(build, (1, 2, 3)), workload("Deployment", "web", 3), good, failed)
    chosen = choose_old_build(view, ReclaimParams("low"), NOW)
    assert chosen is not None and chosen[0].metadata.name == "2" and [each.number for each in chosen[1]] == [2]


@pytest.mark.parametrize(
    ("minute", "others", "is_deleted"),
    [(0, [], True), (1, [], False), (0, [release()], False), (0, [release(phase="Failed")], True)],
)
def test_abandoned_upload_is_deleted(minute: int, others: list[Object], is_deleted: bool) -> None:
    metadata = {"name": "compose-upload-a", "namespace": "n", "creationTimestamp": f"2026-02-01T00:0{minute}:00Z"}
    view = holding(codec.from_builtins("Secret", {"metadata": metadata, "type": BUNDLE_PART}), *others)
    (key,) = BundleParts.all_keys(view)
    plan = BundleParts.decide(view, key, Moment(NOW, 0))
    assert (bool(plan.writes), plan.wake_at is None) == (is_deleted, is_deleted)
