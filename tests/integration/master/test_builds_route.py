"""Tests of what a namespace's editor may do with builds and images, against a real master whose nodes never answer."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from orchestr8.api.images.builds import CONFINED_FEATURE
from orchestr8.api.images.loaded_image import PRIVATE_TO
from tests.cluster.api import Api, Refused
from tests.cluster.dashboard.lone_master import lone_master

ROUTE, IMAGES = "/orchestr8/v1/builds/shop", "/apis/orchestr8.io/v1/loadedimages"
TAG = "0" * 16


@pytest.fixture(scope="module")
def users() -> Iterator[tuple[Api, Api]]:
    with lone_master() as master:
        master.api().request("POST", "/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "w1"}})
        yield master.api(), master.api("member")


def refusal(api: Api, method: str, path: str, body: Any = None) -> str:
    with pytest.raises(Refused) as raised:
        api.request(method, path, body)
    return str(raised.value)


def test_build_is_refused_until_every_condition_holds(users: tuple[Api, Api]) -> None:
    admin, editor = users

    def declare(*features: str) -> None:
        change = {"status": {"declaredFeatures": features}}
        admin.request("PATCH", "/api/v1/nodes/w1/status", change, media_type="application/merge-patch+json")

    def build(image: str = f"localhost/shop/web:{TAG}", route: str = ROUTE) -> str:
        params = {"podUid": "other", "context": "sha256:0", "dockerfile": "FROM a"}
        return refusal(editor, "POST", f"{route}/builds?node=w1&image={image}", params)

    assert "cannot create resource" in build(route="/orchestr8/v1/builds/default")
    for name in (f"localhost/default/web:{TAG}", "localhost/shop/web:1", "docker.io/library/nginx:1"):
        assert "must have the form localhost/shop/" in build(name)
    assert "cannot run a build in a user namespace" in build()
    declare(CONFINED_FEATURE)
    assert "podUid must name a build pod in namespace shop" in build()


def test_editor_sees_and_removes_only_the_namespaces_images(users: tuple[Api, Api]) -> None:
    admin, editor = users
    for name, owners in {"own": "shop", "copied": "default,shop", "foreign": "default", "shared": None}.items():
        metadata = {"name": name, "annotations": {PRIVATE_TO: owners} if owners else {}}
        spec = {"names": [f"localhost/a/{name}:1"], "blobs": [{"digest": f"sha256:{'0' * 64}"}] * 2}
        admin.request(
            "POST", IMAGES, {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": metadata, "spec": spec}
        )
    assert {each["metadata"]["name"] for each in editor.get(f"{ROUTE}/loadedimages")["items"]} == {
        "own",
        "copied",
        "shared",
    }
    assert editor.get(f"{ROUTE}/states").keys() == {"own", "copied", "shared"}
    assert "not found" in refusal(editor, "GET", f"{ROUTE}/loadedimages/foreign")
    assert "not found" in refusal(editor, "DELETE", f"{ROUTE}/loadedimages/foreign")
    assert "only an administrator" in refusal(editor, "DELETE", f"{ROUTE}/loadedimages/shared")
    for name in ("own", "copied"):
        editor.request("DELETE", f"{ROUTE}/loadedimages/{name}")
    left = {
        each["metadata"]["name"]: each["metadata"].get("annotations", {}).get(PRIVATE_TO)
        for each in admin.items(IMAGES)
    }
    assert left == {"copied": "default", "foreign": "default", "shared": None}
