"""Tests that follow the tutorial, lose every host, and follow the recovery guide. They run in order."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.install.looks import allow_plain_text, members, status, wait_for_leader
from tests.install.machine import Machine
from tests.install.tutorial import Shop, open_shop

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def shop(root_of: Callable[[str], Path], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    with open_shop(root_of("trixie"), ("m1", "m2", "m3", "old"), tmp_path_factory.mktemp("shop")) as opened:
        yield opened


@pytest.fixture(scope="module")
def printed(shop: Shop) -> str:
    return shop.follow_tutorial(shop.hosts["m1"])


def pages(printed: str) -> list[str]:
    return re.findall(r"^\w+, visitor \d+$", printed, re.MULTILINE)


def count(page: str) -> int:
    return int(page.split()[-1])


def restored_visits(printed: str) -> int:
    """Return the result of the tutorial's last query."""
    return int(re.findall(r"^ +(\d+)\n\(1 row\)$", printed, re.MULTILINE)[-1])


def visit_and_archive(shop: Shop, host: Machine) -> int:
    """Return the count after a visit that only the WAL has. Listing the backups uploads it."""
    visits = count(shop.visit(host))
    assert "Any second from" in host.type("orchestr8 database list-backups db")
    return visits


def built_image_nodes(host: Machine) -> list[str]:
    return [row.split()[2] for row in host.type("orchestr8 image list").splitlines() if row.startswith("localhost/")]


def test_commands_of_the_tutorial(printed: str) -> None:
    assert "\nhttps://shop.example.org\n" in printed
    assert "deployment.apps/shop configured" in printed
    assert "the database is NOT backed up" in printed
    assert "namespace/test is a copy of default" in printed
    first, second, third = pages(printed)  # on a busy node, either version serves the second
    assert first.startswith("Hello") and third.startswith("Welcome")
    (deleted_in_copy,) = re.findall(r"^DELETE (\d+)$", printed, re.MULTILINE)
    assert count(first) < count(second) <= int(deleted_in_copy) < count(third) <= restored_visits(printed)


def test_one_wiped_host_serves_the_same_page_again(shop: Shop, printed: str) -> None:
    host, commands = shop.hosts["m1"], shop.recovery_commands("master init")
    host.type("orchestr8 volume backup db-postgres18")
    visits = visit_and_archive(shop, host)
    assert visits == restored_visits(printed) + 1
    shop.wait_for_backups(host)
    shop.wipe("m1")
    assert "serving https://shop.example.org" in shop.run(host, commands)
    assert shop.visit(host) == f"Welcome, visitor {visits + 1}"
    assert "already restored" in shop.run(host, commands)
    assert count(shop.visit(host)) == visits + 2, "repeating the command kept the newer data"
    host.wait_for("the images of both revisions are back", lambda: built_image_nodes(host) == ["1/1", "1/1"])
    images = json.loads(host.type("orchestr8 image list -o json"))["items"]
    built = [each for each in images if each["spec"]["names"][0].startswith("localhost/")]
    owners = [each["metadata"]["annotations"]["orchestr8.io/namespaces"] for each in built]
    assert owners == [each["spec"]["names"][0].split("/")[1] for each in built], "the images are still private"


def test_three_wiped_hosts_serve_the_same_page_again(shop: Shop, printed: str) -> None:
    """Two of the hosts keep their names. m3 replaces the host `old`, which has the database."""
    first = shop.hosts["m1"]
    with allow_plain_text(first) as patching:
        assert patching.wait() == 0
    first.type("./orchestr8 cluster create --masters m1,m2,old --workers m1,old")
    first.type("orchestr8 volume move db-postgres18 --to old --stop-pods")
    first.type("orchestr8 rollout status deploy/db; orchestr8 volume backup db-postgres18")
    visits = visit_and_archive(shop, first)
    shop.wait_for_backups(shop.hosts[wait_for_leader(first)])
    shop.hosts["old"].power_off()
    shop.wipe("m1", "m2")
    assert "serving https://shop.example.org" in shop.run(first, shop.recovery_commands("cluster create"))
    assert shop.visit(shop.hosts["m2"]) == f"Welcome, visitor {visits + 1}"
    first.wait_for("only the new hosts are members", lambda: members(first) == ("m1 m2 m3", "m1 m2 m3"))
    first.wait_for("nothing fails", lambda: all(each["severity"] != "failure" for each in status(first)["problems"]))
    assert "were kept" in first.type("orchestr8 backup target remove")
