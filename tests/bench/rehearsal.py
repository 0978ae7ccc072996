"""The time that a rehearsal adds to a deploy of a Django application, against one clone and two deploys."""

from __future__ import annotations

import time
from collections.abc import Callable

from tests.bench.figures import Figure, Series
from tests.bench.recovery import fill_command
from tests.cluster.lab import Lab
from tests.support.cluster.django_shop.site import NAMESPACE, OPERATIONS, PAGES, open_django_shop
from tests.support.cluster.django_shop.versions import FIRST_VERSION

_TARGET = 1.0
_COPY, _TIMEOUT = f"{NAMESPACE}-copy", "--timeout=10m"


def measure(database_mib: int, rounds: int) -> list[Figure]:
    deploys, clones, added, version = [], [], [], FIRST_VERSION
    with Lab(hosts=["one"], registry=True) as lab, open_django_shop(lab, f"{512 + 2 * database_mib}Mi") as shop:
        shop.cli(*fill_command(database_mib))
        with shop.visited(PAGES):
            for _ in range(rounds):
                shop.publish(version := version.followed_by())
                deploys.append(_time(shop.deploy, "--no-rehearse"))
                clones.append(_time(shop.cli, "clone", NAMESPACE, _COPY))
                shop.cluster.api.request("DELETE", f"/api/v1/namespaces/{_COPY}")
                shop.wait_until_copies_are_gone()
                shop.publish(version := version.followed_by())
                added.append(_time(shop.deploy, "--rehearse") - deploys[-1])
                shop.wait_until_copies_are_gone()
        assert sum("passed its rehearsal" in str(each) for each in shop.cluster.api.items(OPERATIONS)) == rounds
    allowed = [clone + 2 * deploy for clone, deploy in zip(clones, deploys, strict=True)]
    name = f"time added by a rehearsal, with a database of {database_mib} MiB"
    parts = [Series("clone", clones), Series("deploy", deploys)]
    return [
        Figure(name, "s", added, peer=Series("one clone and two deploys", allowed), beside=parts),
        Figure(f"{name}: ratio", "x", [ours / limit for ours, limit in zip(added, allowed, strict=True)], _TARGET),
    ]


def _time(command: Callable[..., str], *arguments: str) -> float:
    started = time.monotonic()
    command(*arguments, _TIMEOUT)
    return time.monotonic() - started
