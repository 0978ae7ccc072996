"""Tests of the opt-in check for updated tags: at once, then every six hours, and sooner after a failure."""

from __future__ import annotations

import random
from types import SimpleNamespace

import msgspec
import pytest
import trio

from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.pods.pod import Pod
from orchestr8.util.names import NameGenerator
from orchestr8.worker.agent.images.tag_updates import CHECK_SECONDS, RETRY_SECONDS, NewestImages, tags_to_check
from orchestr8.worker.runtime.image_store import Image
from tests.fakes.images import FakeImages

WEB = "docker.io/library/web:1"


def _assignments(check=True):
    images = ("web:1", f"web:2@sha256:{'0' * 64}", "localhost/own:1", "NO NAME")
    pod = msgspec.convert({"spec": {"containers": [{"name": "c", "image": each} for each in images]}}, Pod)
    settings = ClusterSettings(spec=ClusterSettingsSpec(images=ImageSettings(check_for_newer=check)))
    return SimpleNamespace(
        settings=lambda: settings, loaded_images=list, pods=lambda: {"u": pod}, pull_secrets=lambda _: [], secret=None
    )


def test_only_registry_tags_are_checked_and_only_if_enabled():
    assert [each.exact for each in tags_to_check(_assignments())] == [WEB]
    assert tags_to_check(_assignments(check=False)) == {}


async def test_check_schedule_and_reported_digests(autojump_clock, nursery):
    asked = []

    async def verb(name):
        if name.endswith(("digest", "digests")):
            asked.append(trio.current_time())

    store = FakeImages(verb, NameGenerator(random.Random(1)))
    newest = NewestImages(store, _assignments, on_change=lambda: None)
    nursery.start_soon(newest.run)
    await trio.sleep(1)
    assert [(each.digests, each.error) for each in newest.report([])] == [((), "the registry answers 404")]
    store.tags[WEB] = "sha256:list"
    store.here[WEB] = here = Image(
        id="i", names=(WEB, "docker.io/library/web@sha256:list"), size_bytes=1, digest="sha256:amd64"
    )
    newest.changed.set()
    await trio.sleep(RETRY_SECONDS + CHECK_SECONDS)
    assert asked == [0, RETRY_SECONDS, RETRY_SECONDS + CHECK_SECONDS]
    assert [each.digests for each in newest.report([here])] == [("sha256:list", "sha256:amd64")]


@pytest.mark.parametrize(("own", "is_same"), [("sha256:amd64", True), ("sha256:rebuilt", False)])
async def test_a_new_index_names_the_same_image_unless_this_architecture_has_changed(
    autojump_clock, nursery, own, is_same
):
    async def verb(_name):
        await trio.lowlevel.checkpoint()

    store = FakeImages(verb, NameGenerator(random.Random(1)))
    store.here[WEB] = Image(id="i", names=("docker.io/library/web@sha256:old",), size_bytes=1, digest="sha256:amd64")
    store.tags[WEB], store.indexes["sha256:new"] = "sha256:new", [own, "sha256:arm64"]
    newest = NewestImages(store, _assignments, on_change=lambda: None)
    nursery.start_soon(newest.run)
    await trio.sleep(1)
    (reported,) = newest.report(await store.list())
    assert reported.digests == (("sha256:new", "sha256:amd64", "sha256:old") if is_same else ("sha256:new",))
