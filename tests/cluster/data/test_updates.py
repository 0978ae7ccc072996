"""A Django application under load follows a tag through good and bad versions. O8_VERSIONS sets their number.

Run `make .tmp/django` first. The required verdicts are:

- It adds a column: released.
- It renames a column: released, and the old release stops first.
- A page fails, a linked stylesheet is missing, or the server exits at its 20th request: stopped.
- Its migration fails, or breaks a page, only with production's rows: stopped.

No request may fail or reach a bad version, and each POST must have exactly one row. In a copy, the migration and the
server send TCP and UDP packets to another host, which must count none until the test opens a clone. DNS queries are
not counted, because they leave every copy.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.cluster.api import until
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.space import Space
from tests.cluster.watcher import Watcher, watching
from tests.support.cluster.django_shop.site import (
    COUNTED_PORT,
    NAMESPACE,
    OPERATIONS,
    PAGES,
    DjangoShop,
    open_django_shop,
)
from tests.support.cluster.django_shop.versions import FIRST_VERSION, Change, Version, plan_updates
from tests.support.cluster.planned_work.visitors import Visitors, assert_no_violations, find_violations
from tests.support.cpu_clock import CpuClock

pytestmark = pytest.mark.slow

_UPDATES = plan_updates(int(os.environ.get("O8_VERSIONS", "10")))
_OUTSIDE_PAGE = "/rates/"
_REPORTED = {
    Change.NEW_COLUMN: ["passed its rehearsal"],
    Change.RENAMED_COLUMN: ["passed its rehearsal"],
    Change.BROKEN_PAGE: ["/about/: 200 before, 500 now", "NoReverseMatch"],
    Change.MISSING_FILE: ["/static/site.css: 200 before, 404 now"],
    Change.CRASH: ["crashed after some requests", "the buffer pool is exhausted"],
    Change.FAILING_MIGRATION: ["could not create unique index"],
    Change.DAMAGING_MIGRATION: ["/products/3/: 200 before, 500 now", "ZeroDivisionError"],
}


@pytest.fixture
def cpu() -> Iterator[CpuClock]:
    with closing(CpuClock()) as clock:
        yield clock


def test_good_versions_are_released_and_bad_ones_meet_no_user(lab_of, cpu):
    with lab_of("one", registry=True) as lab, open_django_shop(lab) as shop:
        lab.fault(REGISTRY_HOST, f"meta l4proto {{ tcp, udp }} th dport {COUNTED_PORT} counter drop")
        shop.deploy("--every=1s")
        mistakes, digests = [], []
        with (
            shop.visited((*PAGES, _OUTSIDE_PAGE)) as visitors,
            watching(shop.cluster.api, lab["one"], OPERATIONS) as operations,
        ):
            for version in _UPDATES:
                started, cpu_before = time.monotonic(), cpu.seconds()
                with visitors.during(f"version {version.number}, with {version.change.value}"):
                    digests.append(shop.publish(version))
                    verdict, report = _follow_release(shop, operations, digests[-1])
                print(
                    f"  {verdict} after {time.monotonic() - started:.0f} s, {cpu.seconds() - cpu_before:.0f} s of CPU"
                )
                if found := list(_find_mistakes(version, verdict, report)):
                    print(*found, report, sep="\n")
                    mistakes += (f"version {version.number}: {each}" for each in found)
            shop.wait_until_copies_are_gone()
        _check_production(shop, visitors)
        assert list(_releases(operations).values()) == digests, "each digest is tried once"
        until("the trash is empty", lambda: shop.cluster.api.items("/orchestr8/v1/trash"), holds=lambda left: not left)
        _check_no_packet_left(shop)
        assert_no_violations(mistakes)


def _releases(operations: Watcher) -> dict[str, str]:
    """Return the digest of each release by its name, in the order of their creation."""
    added = (each["object"] for each in list(operations.events) if each["type"] == "ADDED")
    specs = {each["metadata"]["name"]: each["spec"] for each in added if each["spec"]["type"] == "Release"}
    return {name: spec["parameters"]["image"].partition("@")[2] for name, spec in specs.items()}


def _follow_release(shop: DjangoShop, operations: Watcher, digest: str) -> tuple[str, str]:
    """Return "Released" or the reason of the failure, and the report that `rollout follow` would print."""

    def find_releases() -> list[str]:
        assert not operations.ended
        return [name for name, each in _releases(operations).items() if each == digest]

    (name,) = until("the cluster notices the new digest", find_releases, holds=bool, seconds=180, step=0.5)
    path = f"/orchestr8/v1/operations/{NAMESPACE}/{name}"
    connection, response = shop.cluster.api.open_stream(shop.cluster.masters[0].ip, path)
    with closing(connection):
        *progress, last = map(json.loads, response)
    lines = [text for each in progress for _, _, text in each.get("output", ())]
    if "result" in last:
        return "Released", "\n".join(lines)
    return last["error"]["reason"], "\n".join([*lines, last["error"]["message"]])


def _find_mistakes(version: Version, verdict: str, report: str) -> Iterator[str]:
    if verdict != ("RehearsalFailed" if version.is_bad else "Released"):
        yield f"the verdict is {verdict}"
    if ("breaks the old release" in report) != (version.change is Change.RENAMED_COLUMN):
        yield "the verdict on the old release is wrong"
    expected = (*_REPORTED[version.change], f"Ignoring {_OUTSIDE_PAGE}", "The migration took")
    yield from (f"the report lacks {each!r}" for each in expected if each not in report)


def _check_production(shop: DjangoShop, visitors: Visitors) -> None:
    visits, good = visitors.visits(), [each.number for each in (FIRST_VERSION, *_UPDATES) if not each.is_bad]
    assert_no_violations(find_violations(visits, map(int, shop.query("select number from shop_order"))))
    assert {int(re.findall(r"version (\d+)", each.version)[0]) for each in visits} == set(good)
    assert shop.query("select name from django_migrations order by id") == [f"v{number}" for number in (0, *good)]


def _check_no_packet_left(shop: DjangoShop) -> None:
    """Then prove that the check can fail, because the same counter sees the packets of a copy that is opened."""
    lab = shop.cluster.lab
    shop.cli("clone", NAMESPACE, "opened")
    assert lab.fault_packets(REGISTRY_HOST) == 0
    Space(shop.cluster.api, "opened").delete("NetworkPolicy", "clone-isolation")
    until("packets leave the opened copy", lambda: lab.fault_packets(REGISTRY_HOST), holds=bool, seconds=120, step=1)
