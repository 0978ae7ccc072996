"""Tests of which automatic snapshots a volume keeps."""

from __future__ import annotations

import datetime as dt
from collections import Counter

from orchestr8.rpc.methods.volumes import SnapshotInfo
from orchestr8.worker.agent.host.volumes.disks.retention import POINTS_MAX, UNDOS_MAX, choose_excess, last_way_back

NOW = dt.datetime(2030, 1, 9, tzinfo=dt.UTC)


def snapshot(name, hours=0, **note):
    return SnapshotInfo(volume="pv", id=name, automatic=True, note=note, created_at=NOW - dt.timedelta(hours=hours))


def releases(name, count):
    return [snapshot(f"{name}{number}", scope=f"app/{name}") for number in range(count)]


def test_releases_displace_only_their_own_applications_points():
    points = [snapshot("from-0.3.0"), *releases("shop", 10), *releases("blog", 12), snapshot("periodic-1")]
    assert [each.id for each in choose_excess(points, NOW)] == ["blog0", "blog1"]


def test_total_is_bounded_at_the_expense_of_those_with_the_most():
    points = [*releases("quiet", 2), *(each for name in "abcdefghijklmn" for each in releases(name, 10))]
    excess = choose_excess(points, NOW)
    kept = Counter(each.note["scope"] for each in points if each not in excess)
    assert (kept.total(), kept.pop("app/quiet"), set(kept.values())) == (POINTS_MAX, 2, {7})


def test_rollback_keeps_its_target_although_a_neighbour_has_released_since():
    points = [*releases("shop", 11), snapshot("undo", scope="app/shop", restores="shop0"), *releases("blog", 1)]
    assert [each.id for each in choose_excess(points, NOW)] == ["shop1"]


def test_releases_do_not_displace_the_undo_of_a_rewind_for_a_week():
    undoing = [snapshot(f"undo-{hours}", hours, scope="app/shop", restores="a time") for hours in (169, 167)]
    assert [each.id for each in choose_excess([*undoing, *releases("shop", 11)], NOW)] == ["undo-169", "shop0"]


def test_rewinds_displace_only_their_own_undo_points():
    rewinds = [snapshot(f"undo{number}", scope="app/blog", restores="a time") for number in range(UNDOS_MAX)]
    points = [snapshot("undo", scope="app/shop", restores="a time"), *releases("blog", 10), *rewinds]
    assert [each.id for each in choose_excess(points, NOW)] == ["undo0"]


def test_last_way_back_is_the_last_day_and_each_newest_release():
    snapshots = [
        snapshot("shop-1", 99, scope="app/shop"),
        snapshot("blog-1", 98, scope="app/blog"),
        snapshot("shop-2", 97, scope="app/shop"),
        snapshot("undo", 96, scope="app/blog", restores="blog-1"),
        *(snapshot(f"periodic-{hours}", hours) for hours in (50, 30, 23, 0)),
    ]
    assert last_way_back(snapshots, NOW) == {"blog-1", "shop-2", "periodic-30", "periodic-23", "periodic-0"}
