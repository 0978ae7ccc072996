"""Tests of image pulls on an in-memory node: shared pulls, credentials, pod status and garbage collection."""

from __future__ import annotations

import base64
import json
from functools import partial
from typing import Any

import msgspec
import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.cluster.image_settings import ImageSettings, RegistrySettings
from orchestr8.api.cluster.settings import DEFAULTS, ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import LocalObjectReference, with_metadata
from orchestr8.api.pods.container import Container
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.images.garbage_collection import CHECK_SECONDS
from orchestr8.worker.agent.images.manager import OVERFLOW_SECONDS, ImageManager
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.runtime.image_store import DiskUse, Image, OnPullProgress, PullCredentials, PullProgress
from tests.support.agent.image_pulls import ANN, message, pull_secret
from tests.support.agent.world import World, pod, world

WEB = "r.lab/web:1"


def web(name: str, *, policy: str = "IfNotPresent", image: str = WEB, secret: str = "") -> Any:
    main = Container(name="main", image=image, command=("sh", "-c", "serve"), image_pull_policy=policy)
    secrets = (LocalObjectReference(name=secret),) if secret else ()
    return pod(name, containers=(main,), image_pull_secrets=secrets)


def settings(**spec: Any) -> ClusterSettings:
    return msgspec.structs.replace(DEFAULTS, spec=ClusterSettingsSpec(**spec))


async def test_pods_share_one_pull_and_all_report_the_image_size(autojump_clock: MockClock) -> None:
    async with world() as w:
        for i in range(5):
            w.cluster.put(web(f"p{i}"))
        await w.cluster.until(lambda: all(w.cluster.ready(f"uid-p{i}") for i in range(5)))
        assert w.runtime.images.pulled == [(WEB, None)]
        messages = [text for reason, text in w.cluster.events if reason == "Pulled"]
        assert len(messages) == 5 and all("Image size: 1000000 bytes." in text for text in messages)


async def test_image_removed_during_lookup_is_looked_up_again(autojump_clock: MockClock) -> None:
    async with world(agent=False) as w:
        store = w.runtime.images
        store.add(WEB)
        images = ImageManager(store, Assignments, w.clock, w.host.own_image)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(images.find, WEB)
            await trio.testing.wait_all_tasks_blocked()
            images.forget(WEB)  # the runtime reports the removal
        del store.here[WEB]
        assert await images.find(WEB) is None


async def test_cached_image_is_pulled_only_with_policy_always(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.add(WEB)
        w.cluster.put(web("cached"))
        await w.cluster.until(lambda: w.cluster.ready("uid-cached"))
        assert w.runtime.images.pulled == []
        w.cluster.put(web("asks", policy="Always"))
        await w.cluster.until(lambda: w.cluster.ready("uid-asks"))
        assert w.runtime.images.pulled == [(WEB, None)]


async def test_policy_always_denies_cached_image_without_the_secret(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.runtime.images.logins[WEB] = ANN
        w.cluster.put(pull_secret())
        w.cluster.put(web("with", policy="Always", secret="login"))
        w.cluster.put(web("without", policy="Always"))
        await w.cluster.until(lambda: w.cluster.ready("uid-with"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-without") == "ImagePullBackOff")
        assert "unauthorized" in message(w, "uid-without")
        assert not await w.containers("uid-without")


async def test_private_image_requires_its_secret_even_after_restart(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.runtime.images.logins[WEB] = ANN
        w.cluster.put(pull_secret())
        w.cluster.put(web("with", secret="login"))
        w.cluster.put(web("meanwhile"))
        await w.cluster.until(lambda: w.cluster.ready("uid-with") and "images" in w.host.saved)
        await w.kill_agent()
        await w.start_agent()
        for name, policy, secret in (
            ("without", "IfNotPresent", ""),
            ("never", "Never", ""),
            ("same", "Never", "login"),
        ):
            w.cluster.put(web(name, policy=policy, secret=secret))
        await w.cluster.until(lambda: w.cluster.ready("uid-same"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-never") == "ErrImageNeverPull")
        await w.cluster.until(lambda: w.cluster.waiting("uid-without") == "ImagePullBackOff")
        assert not [name for name in ("without", "never", "meanwhile") if await w.containers(f"uid-{name}")]
        assert w.runtime.images.pulled.count((WEB, ANN)) == 1


async def test_pod_keeps_its_private_image_after_the_secret_is_deleted(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.logins[WEB] = ANN
        w.cluster.put(pull_secret())
        w.cluster.put(web("with", secret="login"))
        await w.cluster.until(lambda: w.cluster.ready("uid-with") and "images" in w.host.saved)
        w.cluster.remove(pull_secret())
        await w.kill_agent()
        await w.start_agent()
        (running,) = await w.running("uid-with")
        await w.runtime.stop_container(running.id, 0)
        await w.cluster.until(lambda: w.cluster.restarts("uid-with") == 1)
        assert w.runtime.images.pulled == [(WEB, ANN)]


@pytest.mark.parametrize("here_before", [False, True])
async def test_public_image_pulled_with_a_secret_is_usable_by_all_pods(
    here_before: bool, autojump_clock: MockClock
) -> None:
    async with world() as w:
        if here_before:
            w.runtime.images.add(WEB)
        w.cluster.put(pull_secret())
        for name, policy, secret in (("a", "Always", "login"), ("b", "IfNotPresent", ""), ("c", "Never", "")):
            w.cluster.put(web(name, policy=policy, secret=secret))
            await w.cluster.until(partial(w.cluster.ready, f"uid-{name}"))
        assert w.runtime.images.pulled == [(WEB, ANN)] + ([] if here_before else [(WEB, None)])


async def test_credentials_of_pull_secrets_are_not_saved_on_the_nodes_disk(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.logins[WEB] = ANN
        w.cluster.put(pull_secret())
        w.cluster.put(web("with", secret="login"))
        await w.cluster.until(lambda: w.cluster.ready("uid-with") and "images" in w.host.saved)
        secret = pull_secret().data[".dockerconfigjson"]
        auth = json.loads(secret)["auths"]["r.lab"]["auth"].encode()
        for data in w.host.saved.values():
            assert auth not in data and base64.b64encode(secret) not in data and b"secret" not in data


async def test_missing_pull_secret_is_reported(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(web("p", secret="nowhere"))
        await w.cluster.until(lambda: w.cluster.ready("uid-p"))
        assert "FailedToRetrieveImagePullSecret" in [reason for reason, _ in w.cluster.events]


async def test_invalid_image_name_is_reported_without_a_pull(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(web("p", image="No:Name"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-p") == "InvalidImageName")
        assert w.runtime.images.pulled == []


async def test_policy_never_does_not_pull(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(web("p", policy="Never"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-p") == "ErrImageNeverPull")
        assert w.runtime.images.pulled == []


async def test_stalled_pull_times_out_while_others_continue(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(settings(images=ImageSettings(pull_progress_deadline_seconds=30)))
        w.runtime.images.stalled.add(WEB)
        w.cluster.put(web("stalled"))
        w.cluster.put(web("other", image="r.lab/other:1"))
        await w.cluster.until(lambda: w.cluster.ready("uid-other"))
        assert w.cluster.waiting("uid-stalled") == "ContainerCreating"
        await w.cluster.until(lambda: w.cluster.waiting("uid-stalled") == "ErrImagePull")
        assert "sent nothing for 30 s after 1/3 layers" in message(w, "uid-stalled")


async def test_slow_pull_reports_progress_at_growing_intervals(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world() as w:

        async def slow(reference: str, *, login: PullCredentials | None = None, on_progress: OnPullProgress) -> Image:
            for seconds in range(60):
                on_progress(PullProgress(layers=1, bytes_done=1_000_000 * seconds, bytes_total=60_000_000))
                await trio.sleep(1)
            w.runtime.images.add(reference)
            return w.runtime.images.here[reference]

        monkeypatch.setattr(w.runtime.images, "pull", slow)
        w.cluster.put(web("slow"))
        await w.cluster.until(lambda: w.cluster.ready("uid-slow"))
        first, *later = [text for reason, text in w.cluster.events if reason == "Pulling"]
        assert first == f'Pulling image "{WEB}"'
        assert all(text.startswith(f"{first}: 0/1 layers, ") and text.endswith("/60.0 MB") for text in later)
        assert len(later) == len(set(later)) == 2


async def test_parallel_pulls_are_limited(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(settings(images=ImageSettings(parallel_pulls=1, pull_progress_deadline_seconds=30)))
        w.runtime.images.stalled.add(WEB)
        w.cluster.put(web("first"))
        await w.cluster.until(lambda: bool(w.runtime.images.pulled))
        w.cluster.put(web("second", image="r.lab/other:1"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-first") == "ErrImagePull")
        assert not w.cluster.ready("uid-second")
        await w.cluster.until(lambda: w.cluster.ready("uid-second"))


async def test_shared_pull_continues_when_its_first_pod_is_deleted(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.stalled.add(WEB)
        first = web("first")
        w.cluster.put(first)
        await w.cluster.until(lambda: bool(w.runtime.images.pulled))
        w.cluster.put(web("second"))
        await w.cluster.until(lambda: w.cluster.waiting("uid-second") == "ContainerCreating")
        w.cluster.delete(first, w.clock)
        await w.cluster.until(lambda: w.cluster.finished == ["uid-first"])
        assert w.cluster.waiting("uid-second") == "ContainerCreating" and len(w.runtime.images.pulled) == 1


async def test_mirror_is_tried_first_and_image_gets_the_registry_name(autojump_clock: MockClock) -> None:
    async with world() as w:
        mirrored = RegistrySettings(prefix="r.lab", mirrors=("down.lab", "up.lab/cache"))
        w.cluster.put(settings(registries=(mirrored, RegistrySettings(prefix="up.lab", insecure=True))))
        w.runtime.images.registry = {"up.lab/cache/web:1"}
        w.cluster.put(web("p"))
        await w.cluster.until(lambda: w.cluster.ready("uid-p"))
        assert WEB in w.runtime.images.here and "up.lab/cache/web:1" not in w.runtime.images.here
        assert w.runtime.images.trusted.insecure == ("up.lab",)
        w.cluster.put(settings())
        await w.cluster.until(lambda: w.runtime.images.trusted.insecure == ())


async def test_full_disk_removes_unused_images_pulled_before_a_restart(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        w.runtime.images.add("localhost/by-hand:1")
        gone = web("gone")
        w.cluster.put(gone)
        w.cluster.put(web("stays", image="r.lab/stays:1"))
        await w.cluster.until(lambda: w.cluster.ready("uid-gone") and w.cluster.ready("uid-stays"))
        w.runtime.images.used = {"r.lab/stays:1"}
        w.cluster.delete(gone, w.clock, 0)
        await w.cluster.until(lambda: "uid-gone" in w.cluster.finished and "images" in w.host.saved)
        await w.kill_agent()
        w.runtime.images.use = DiskUse(used_bytes=900, capacity_bytes=1000)
        await w.start_agent()
        await w.cluster.until(lambda: WEB not in w.runtime.images.here)
        assert {"localhost/by-hand:1", "r.lab/stays:1"} <= set(w.runtime.images.here)


@pytest.mark.parametrize(
    ("has_pulled", "why"),
    [
        (False, "the node has no pulled image to remove"),
        (True, "the remaining pulled images are in use, were used recently, or were also tagged or loaded by hand"),
    ],
)
async def test_full_disk_warning_says_why_nothing_is_removed(
    autojump_clock: MockClock, has_pulled: bool, why: str
) -> None:
    async with world() as w:
        w.runtime.images.add("localhost/by-hand:1")
        w.cluster.put(web("p", image=WEB if has_pulled else "localhost/by-hand:1"))
        await w.cluster.until(lambda: w.cluster.ready("uid-p"))
        w.runtime.images.use = DiskUse(used_bytes=900, capacity_bytes=1000)
        await w.cluster.until(lambda: "FreeDiskSpaceFailed" in dict(w.cluster.events))
        assert dict(w.cluster.events)["FreeDiskSpaceFailed"] == (
            "The image file system is 90 % full (threshold 85 %); "
            f"100 more bytes must be freed, but {why}: see `orchestr8 status`"
        )


async def test_a_pods_status_names_the_digest_of_its_image(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.images.here[WEB] = Image(id="x", names=(WEB,), size_bytes=1, digest=f"sha256:{'a' * 64}")
        w.cluster.put(web("p"))
        await w.cluster.until(lambda: w.cluster.ready("uid-p"))
        assert w.cluster.statuses["uid-p"].container_statuses[0].image_id == f"r.lab/web@sha256:{'a' * 64}"


async def test_pull_waits_for_the_registry_settings_that_arrived_before_its_pod(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.delay_seconds = lambda verb: 3.0 if verb == "trust" else 0.0
        w.cluster.put(settings(registries=(RegistrySettings(prefix="r.lab", insecure=True),)))
        w.cluster.put(web("p"))
        await w.cluster.until(lambda: w.cluster.ready("uid-p"))
        assert w.runtime.images.trusted.insecure == ("r.lab",)


async def test_pull_proceeds_if_the_registry_settings_cannot_be_applied(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.runtime.fail = lambda verb: RuntimeFailed("read-only file system") if verb == "trust" else None
        w.cluster.put(settings(registries=(RegistrySettings(prefix="other.lab", insecure=True),)))
        w.cluster.put(web("p"))
        await w.cluster.until(lambda: w.cluster.ready("uid-p"))


async def use_image_then_lower_thresholds(w: World) -> None:
    """Run a pod until a collection has seen its image in use, delete the pod, and ask for all images to be removed."""
    w.runtime.images.use = DiskUse(used_bytes=500, capacity_bytes=1000)
    w.cluster.put(gone := web("gone"))
    await trio.sleep(CHECK_SECONDS + 10)
    assert w.cluster.ready("uid-gone")
    w.cluster.delete(gone, w.clock, 0)
    await w.cluster.until(lambda: "uid-gone" in w.cluster.finished)
    eager = ImageSettings(high_threshold_percent=0, low_threshold_percent=0, minimum_age_seconds=0)
    w.cluster.put(settings(images=eager))


async def test_collection_that_first_sees_an_image_unused_removes_it(autojump_clock: MockClock) -> None:
    async with world() as w:
        await use_image_then_lower_thresholds(w)
        await trio.sleep(1)
        assert WEB not in w.runtime.images.here


async def test_failed_collection_is_retried_within_seconds(autojump_clock: MockClock) -> None:
    async with world() as w:
        errors = [RuntimeFailed("layer not known")]
        w.runtime.fail = lambda verb: errors.pop() if verb == "remove_image" and errors else None
        await use_image_then_lower_thresholds(w)
        await trio.sleep(10)
        assert not errors and WEB not in w.runtime.images.here


async def test_endless_pulls_of_one_namespace_do_not_block_another(autojump_clock: MockClock) -> None:
    async with world() as w:
        pull, started = w.runtime.images.pull, []

        async def trickle(name: str, *, on_progress: OnPullProgress, **options: Any) -> Image:
            started.append(name)
            while "slow" in name:
                on_progress(PullProgress())
                await trio.sleep(10)
            return await pull(name, on_progress=on_progress, **options)

        w.runtime.images.pull = trickle
        for number in range(5):
            w.cluster.put(web(f"slow{number}", image=f"r.lab/slow{number}:1"))
        await trio.sleep(1)
        w.cluster.put(with_metadata(web("neighbour"), namespace="other"))
        await trio.sleep(OVERFLOW_SECONDS + 5)
        assert w.cluster.ready("uid-neighbour") and len(started) == ImageSettings().parallel_pulls + 1
