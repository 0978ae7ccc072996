"""Tests of which images may be removed, and in which order."""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.image_settings import ImageSettings
from orchestr8.worker.agent.images import pull_records
from orchestr8.worker.agent.images.pull_records import PullRecords
from orchestr8.worker.runtime.image_store import DiskUse, Image

FULL, ROOMY = DiskUse(used_bytes=900, capacity_bytes=1000), DiskUse(used_bytes=100, capacity_bytes=1000)
SETTINGS = ImageSettings(minimum_age_seconds=10)
OLD = 1000.0


def image(name: str, size_bytes: int = 60, *, used: bool = False, names: tuple[str, ...] = ()) -> Image:
    return Image(id=f"id-{name}", names=names or (f"r.lab/{name}:1",), size_bytes=size_bytes, used=used)


def pulled(*names: str) -> PullRecords:
    """Return the records of images that were pulled one second apart."""
    records = PullRecords()
    for seconds, name in enumerate(names):
        records = records.with_pulled(image(name), f"r.lab/{name}:1", (), float(seconds))
    return records


def removed(
    known: PullRecords, images: list[Image], settings: ImageSettings = SETTINGS, disk: DiskUse = FULL
) -> list[str]:
    return [victim.names[0] for victim in pull_records.images_to_remove(known, images, settings, disk, OLD)[0]]


def test_full_disk_removes_just_enough_least_recently_used_images() -> None:
    images = [image("a"), image("b"), image("c")]
    assert removed(pulled("a", "b", "c"), images) == ["r.lab/a:1", "r.lab/b:1"]  # 900 - 60 - 60 < 800
    assert removed(pulled("a", "b", "c"), images, disk=ROOMY) == []


def test_disk_pressure_frees_space_below_the_gc_threshold() -> None:
    images, known = [image("a"), image("b"), image("c")], pulled("a", "b", "c")
    victims, missing = pull_records.images_to_remove(known, images, SETTINGS, ROOMY, OLD, 70)
    assert [victim.names[0] for victim in victims] == ["r.lab/a:1", "r.lab/b:1"] and missing == 0
    assert pull_records.images_to_remove(known, images, SETTINGS, ROOMY, OLD, 1_000)[1] == 1_000 - 3 * 60


def test_image_in_use_or_recently_used_is_kept() -> None:
    known = pulled("a", "b").touched("r.lab/b:1", OLD - 5)
    assert removed(known, [image("a", used=True), image("b")]) == []


def test_manually_loaded_image_is_kept_even_if_pulled_again() -> None:
    by_hand = image("a")
    known = PullRecords().with_pulled(by_hand, "r.lab/a:1", {by_hand.id}, 0.0)
    assert known.images == {}
    assert removed(known, [by_hand]) == []


def test_pulled_image_is_kept_if_a_user_tagged_it() -> None:
    tagged = image("a", names=("r.lab/a:1", "localhost/mine:1"))
    assert removed(pulled("a"), [tagged]) == []
    digests = image("a", names=("r.lab/a:1", f"r.lab/a@sha256:{'0' * 64}"))
    assert removed(pulled("a"), [digests]) == ["r.lab/a:1"]


def test_long_unused_image_is_removed_regardless_of_disk_usage() -> None:
    settings = msgspec.structs.replace(SETTINGS, maximum_unused_seconds=500)
    known = pulled("a", "b").touched("r.lab/b:1", OLD - 100)
    assert removed(known, [image("a"), image("b")], settings, ROOMY) == ["r.lab/a:1"]


def test_shortfall_to_the_low_threshold_is_returned() -> None:
    _, missing = pull_records.images_to_remove(pulled("a"), [image("a")], SETTINGS, FULL, OLD)
    assert missing == 40


def test_an_image_counts_as_used_until_it_is_seen_unused() -> None:
    known = pulled("a").after_listing([image("a", used=True)], 50.0)
    known = pull_records.load(pull_records.dump(known)).after_listing([image("a")], 900.0)
    assert known.images["id-a"].last_used == 900.0


def test_missing_images_and_corrupt_records_are_forgotten() -> None:
    assert pulled("a").after_listing([], 1.0).images == {}
    assert pull_records.load(b"{") == pull_records.load(None) == PullRecords()


def test_image_pulled_during_a_listing_stays_removable() -> None:
    known = PullRecords().with_pulled(image("a"), "r.lab/a:1", (), 10.0).after_listing([], 9.0)
    assert removed(known, [image("a")], SETTINGS, FULL) == ["r.lab/a:1"]


def test_private_image_is_denied_under_another_name_until_removed() -> None:
    both = Image(id="1", names=("r.lab/private:1", "r.lab/public:1"), size_bytes=1)
    records = PullRecords().opened_by(both, "r.lab/private", ["login"], 10.0)
    admitted = [
        name for name in ("private", "public", "pub", "other") if records.admits(both, f"r.lab/{name}", ["own"])
    ]
    assert admitted == ["public"] and records.admits(both, "r.lab/private", ["own", "login"])
    assert records.after_listing([], 9.0) == records, "that listing began before the pull ended"
    assert records.after_listing([], 11.0) == PullRecords()


def test_legacy_record_without_library_stays_private_and_removable() -> None:
    here = image("nginx", names=("docker.io/library/nginx:1",))
    earlier = PullRecords().with_pulled(here, "docker.io/nginx:1", (), 0.0)
    records = pull_records.load(pull_records.dump(earlier.opened_by(here, "docker.io/nginx", ("ns/a/1",), 0.0)))
    assert records.admits(here, "docker.io/library/nginx", ("ns/a/1",))
    assert not records.admits(here, "docker.io/library/nginx", ())
    (victim,), _ = pull_records.images_to_remove(records, [here], SETTINGS, FULL, OLD)
    assert victim.names == here.names
