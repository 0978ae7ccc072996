"""Tests of deleting built images that nothing refers to."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import BUILD_LABEL, REQUESTED_AT
from orchestr8.api.images.loaded_image import FORMER_OWNERS, PRIVATE_TO
from orchestr8.api.well_known import CLONE_OF
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.cleanup import built_images
from orchestr8.store.plan import Remove, Update
from tests.support.apiserver.local_api import LocalStore

NOW = datetime(2026, 2, 1, tzinfo=UTC)


@pytest.mark.parametrize("labels", [{BUILD_LABEL: "true"}, {}], ids=["built", "copied from Docker"])
def test_deleted_namespace_loses_its_private_images(labels: dict[str, str]) -> None:
    store = LocalStore()
    metadata = {"name": "a", "labels": labels, "annotations": {PRIVATE_TO: "copy,gone,leaving,preview"}}
    store.put(
        codec.from_builtins("LoadedImage", {"metadata": metadata | {"creationTimestamp": "2026-02-01T00:00:00Z"}})
    )
    leaving = {"name": "leaving", "uid": "u1", "deletionTimestamp": "2026-02-01T00:00:00Z"}
    preview = leaving | {"name": "preview", "uid": "u2", "annotations": {CLONE_OF: "leaving"}}
    for own in ({"name": "copy"}, leaving, preview):
        store.put(codec.from_builtins("Namespace", {"metadata": own}))
    (key,) = built_images.all_keys(store.view())
    (write,) = built_images.decide(store.view(), key, Moment(NOW, 0)).writes
    assert isinstance(write, Update) and write.obj.metadata.annotations == {PRIVATE_TO: "copy", FORMER_OWNERS: "u1"}


def test_only_old_built_images_without_a_workload_or_revision_are_deleted() -> None:
    store = LocalStore()
    images: dict[str, Any] = {
        **{name: {} for name in ("a", "a-unused", "revision")},
        "loaded": {"labels": {}},
        "new": {"creationTimestamp": "2026-02-01T00:00:00Z"},
        "reused": {"annotations": {REQUESTED_AT: NOW.isoformat()}},
    }
    for name, own in images.items():
        metadata = {"name": name, "labels": {BUILD_LABEL: "true"}, "creationTimestamp": "2026-01-01T00:00:00Z", **own}
        store.put(
            codec.from_builtins("LoadedImage", {"metadata": metadata, "spec": {"names": [f"localhost/n/w:{name}"]}})
        )

    def spec(tag: str) -> dict[str, Any]:
        return {
            "spec": {
                "replicas": 0,
                "template": {"spec": {"containers": [{"name": "w", "image": f"localhost/n/w:{tag}"}]}},
            }
        }

    named = {"metadata": {"name": "web", "namespace": "other"}}
    store.put(codec.from_builtins("ReplicaSet", {**named, **spec("a")}))
    store.put(codec.from_builtins("ControllerRevision", {**named, "data": spec("revision")}))
    view = store.view()
    (key,) = built_images.all_keys(view)
    plan, unused = built_images.decide(view, key, Moment(NOW, 0)), view.stored("LoadedImage", "", "a-unused")
    assert unused is not None and plan.wake_at is not None
    (mark,) = plan.writes
    assert isinstance(mark, Update) and mark.obj.metadata.name == "a-unused"
    store.put(mark.obj)

    def deleted_after(days: float) -> list[str]:
        writes = built_images.decide(store.view(), key, Moment(NOW + timedelta(days=days), 0)).writes
        return [each.obj.metadata.name for each in writes if isinstance(each, Remove)]

    assert (deleted_after(6.9), deleted_after(7.1)) == ([], ["a-unused"])
    store.put(codec.from_builtins("Deployment", {**named, **spec("a-unused")}))
    (unmark,) = built_images.decide(store.view(), key, Moment(NOW, 0)).writes
    assert not unmark.obj.metadata.annotations and deleted_after(7.1) == []
