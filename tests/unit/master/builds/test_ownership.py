"""Tests of creating private images and of sharing them with a copy of their namespace."""

from __future__ import annotations

from orchestr8.api.images.builds import BuildResult, ImageDetails
from orchestr8.api.images.loaded_image import ImageBlob
from orchestr8.master.builds.ownership import has_shared_build, record_image, share_with_copy, usable_images
from tests.support.apiserver.fixtures import api

__all__ = ["api"]  # fixtures

RESULT = BuildResult(blobs=(ImageBlob(digest=f"sha256:{'0' * 64}"),) * 2, details=ImageDetails(architecture="amd64"))


async def build(api, namespace: str, name: str) -> str:
    return await record_image(api.deps, namespace, name, RESULT, node="w1", architecture="amd64")


def names(api, namespace: str) -> list[str]:
    return [each.spec.names[0] for each in usable_images(api.deps.store.view(), namespace)]


async def test_copy_of_a_namespace_gets_only_that_namespaces_images(api):
    for namespace in ("shop", "blog"):
        await build(api, namespace, f"localhost/{namespace}/web:1")
    assert not names(api, "copy")
    for _ in range(2):
        await share_with_copy(api.deps, "shop", "copy", ())
        assert names(api, "copy") == names(api, "shop") == ["localhost/shop/web:1"]


async def test_preview_does_not_get_a_neighbours_images(api):
    for name in ("web:1", "blog:1", "blog:2"):
        await build(api, "shop", f"localhost/shop/{name}")
    await share_with_copy(api.deps, "shop", "copy", {"localhost/shop/blog"})
    assert names(api, "copy") == ["localhost/shop/web:1"]


async def test_only_a_shared_build_of_the_same_name_is_inherited(api):
    await build(api, "shop", "localhost/shop/private:1")
    await record_image(
        api.deps, "shop", "localhost/shop/web:1", RESULT, node="w1", architecture="amd64", is_shared=True
    )
    assert names(api, "blog") == ["localhost/shop/web:1"]
    found = [has_shared_build(api.deps.store.view(), f"localhost/shop/{each}:2") for each in ("web", "we", "private")]
    assert found == [True, False, False]


async def test_build_never_replaces_an_image_that_its_namespace_lacks(api):
    name = await build(api, "earlier", "localhost/shop/web:1")
    own = await build(api, "shop", name)
    assert own.startswith(f"{name}-") and (names(api, "earlier"), names(api, "shop")) == ([name], [own])
