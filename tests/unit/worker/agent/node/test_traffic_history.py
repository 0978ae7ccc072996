"""Tests of a node's history of request figures, and of how it takes them from a proxy."""

from __future__ import annotations

import os

import pytest

from orchestr8.api.network.site_traffic import COLUMNS
from orchestr8.rpc.methods.sites import SitesParams
from orchestr8.worker.agent.host.volumes.handover import take_file
from orchestr8.worker.agent.node.traffic_history import SITES_MAX, SiteCounts
from tests.support.ingress.traffic import counts, line

NOW = 30_000_000  # minutes since the epoch
SITE = "shop/a.lab/web"


def test_lines_are_added_up_by_minute_and_expire_after_a_day():
    history = SiteCounts({})
    history.add_lines(b"".join(line(SITE, minute, counts(5, 1)) for minute in (NOW - 3, NOW, NOW - 1, NOW, NOW)), NOW)
    by_minute = [(0, counts(5, 1)), (2, counts(5, 1)), (3, counts(15, 3))]
    assert history.read(SITE, SitesParams({"shop": 0}, NOW - 3, 4, 1)) == by_minute
    assert history.read(SITE, SitesParams({"shop": 0}, NOW - 3, 2, 2)) == [(0, counts(5, 1)), (1, counts(20, 4))]
    assert history.read(SITE, SitesParams({"shop": NOW}, NOW - 3, 4, 1)) == by_minute[2:]
    assert history.read(SITE, SitesParams({"other": 0}, NOW - 3, 4, 1)) == []
    history.expire(NOW + 1439)
    assert SITE in history.rows
    history.expire(NOW + 1440)
    assert (history.rows, history.metrics()) == ({}, b"")


def test_namespaces_of_one_name_have_their_own_rows_and_share_a_metric():
    history = SiteCounts({})
    history.add_lines(b"# old\n" + line(SITE, NOW - 1, counts(5)) + b"# new\n" + line(SITE, NOW, counts(2)), NOW)

    def read(**uids):
        return [
            point
            for site in history.rows
            for point in history.read(site, SitesParams({"shop": NOW}, NOW - 1, 2, 1, uids))
        ]

    assert (read(shop="old"), read(shop="new")) == ([(0, counts(5))], [(1, counts(2))])
    history.expire(NOW + 1439)
    assert history.metrics().count(b'orchestr8_site_requests_total{host="a.lab",namespace="shop",service="web"} 7') == 1


@pytest.mark.parametrize(
    "text",
    [
        line('shop/a"b/web', NOW, counts(1)),
        line("shop/a.lab", NOW, counts(1)),
        line(SITE, NOW, counts(-1)),
        line(SITE, NOW, counts(10**30)),
        line(SITE, NOW, counts(1)[:-1]),
        line(SITE, NOW, counts(1))[:-1],
        line(SITE, NOW - 1440, counts(1)),
        b"\xff\0\n",
    ],
)
def test_invalid_lines_are_ignored(text):
    history = SiteCounts({})
    history.add_lines(text, NOW)
    assert history.rows == {}


def test_a_site_needs_bounded_memory_whatever_its_lines_say():
    history = SiteCounts({})
    history.add_lines(b"".join(line(SITE, NOW - number % 2, [10**11] * COLUMNS) for number in range(4000)), NOW)
    assert len(history.rows[SITE]) <= 110_000


def test_many_sites_of_one_namespace_do_not_keep_out_the_others():
    history = SiteCounts({})
    history.add_lines(b"".join(line(f"big/s{n}/web", NOW, counts(1)) for n in range(SITES_MAX + 5)), NOW)
    history.add_lines(line(SITE, NOW, counts(1)), NOW)
    assert len(history.rows) == SITES_MAX and SITE in history.rows


def test_a_write_that_overlaps_the_handover_is_taken_once(tmp_path):
    with (tmp_path / "traffic").open("ab", buffering=0) as file:
        file.write(b"a")
        assert take_file(tmp_path, "traffic", 9) == b""
        file.write(b"b" * 20)
    assert [take_file(tmp_path, "traffic", 3) for _ in range(2)] == [b"abb", b""]


def test_links_and_special_files_are_not_read(tmp_path):
    (secret := tmp_path / "secret").write_text("key")
    for create in (lambda path: path.symlink_to(secret), os.mkfifo, os.mkdir):
        create(tmp_path / "traffic")
        assert [take_file(tmp_path, "traffic", 9) for _ in range(2)] == [b"", b""]
    assert secret.read_text() == "key"
