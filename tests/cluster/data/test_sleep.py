"""A site with a volume and PostgreSQL sleeps on real hosts, beside a neighbour that does not."""

from __future__ import annotations

import datetime as dt
import itertools
import random
import time
from collections.abc import Iterator

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab import registry
from tests.cluster.lab.inside import entered
from tests.cluster.space import space
from tests.support.cluster.ingress.ingress import wait_for_response
from tests.support.cluster.planned_work.shop import HOST, Shop
from tests.support.cluster.planned_work.visitors import Visitors, assert_no_violations, find_violations
from tests.support.seeds import seeds

_APPLICATION = "/apis/ops.orchestr8.io/v1/namespaces/{}/applications/shop"
_ORDERS = itertools.count(3, 4)  # these numbers make a POST on a connection of its own


@pytest.fixture(scope="module")
def shop(shared_cluster: Cluster) -> Iterator[Shop]:
    with (
        ingress_enabled(shared_cluster),
        entered(shared_cluster.lab.segment),
        space(shared_cluster.api, "sleep") as here,
    ):
        shop = Shop(shared_cluster, here, shared_cluster.workers[0].ip)
        shop.cli("deploy", "--name=neighbour", f"--image={registry.WEB}", "--port=8080")
        (neighbour,) = _pods(shop, "neighbour")
        shop.create_database()
        shop.create_site("disk", 10)
        shop.deploy("--sleep-after=5s")
        for worker in shared_cluster.workers:
            wait_for_response(worker.ip, HOST)
        yield shop
        assert _pods(shop, "neighbour") == [neighbour]


def _pods(shop: Shop, name: str) -> list[str]:
    return [each["metadata"]["uid"] for each in shop.space.objects("Pod") if each["metadata"]["name"].startswith(name)]


def _wait_until_asleep(shop: Shop) -> None:
    path = _APPLICATION.format(shop.space.name)
    until(
        "the shop sleeps",
        lambda: shop.cluster.api.get(path)["status"],
        holds=lambda status: (status["health"], status.get("message")) == ("Sleeping", "the next request wakes it"),
        seconds=120,
    )
    assert not _pods(shop, "shop") and not _pods(shop, "db")


def _order(shop: Shop, address: str = "") -> int:
    visit = Visitors(address or shop.address, HOST).send(next(_ORDERS), "order", time.monotonic())
    assert not visit.problem
    return visit.number


def test_requests_around_the_moment_of_falling_asleep_are_each_served_once(shop: Shop, cluster: Cluster) -> None:
    """The pauses only place the requests. `python -m tests.bench.sleep` sends a thousand."""
    (seed,) = seeds(1)
    chance, before, seen = random.Random(seed), set(shop.stored_orders()), set()
    clients, visits = [Visitors(each.ip, HOST) for each in cluster.workers], []
    for pause in (5.0, 5.5, 6.0, 6.5, 7.0):
        time.sleep(pause + chance.uniform(0, 0.5))
        visits.append(chance.choice(clients).send(next(_ORDERS), f"after {pause} s", time.monotonic()))
        seen.update(_pods(shop, "shop"))
    _wait_until_asleep(shop)
    visits.append(clients[1].send(next(_ORDERS), "asleep", time.monotonic()))
    assert not seen.issuperset(_pods(shop, "shop"))
    assert_no_violations(find_violations(visits, (each for each in shop.stored_orders() if each not in before)))


def test_another_pod_and_a_command_wake_it_and_keep_it_awake(shop: Shop, cluster: Cluster) -> None:
    def count_wakes() -> int:
        scheduled = (each["involvedObject"] for each in shop.space.objects("Event") if each["reason"] == "Scheduled")
        return sum(each["name"].startswith("shop") for each in scheduled)

    _wait_until_asleep(shop)
    before, visits = count_wakes(), "for i in 1 2 3 4 5 6; do wget -qO- http://shop:8080/; sleep 2; done"
    assert shop.cli("exec", "deploy/neighbour", "--", "sh", "-c", visits) == str(shop.version) * 6
    _wait_until_asleep(shop)
    assert count_wakes() == before + 1
    assert shop.cli("exec", "deploy/shop", "--", "sh", "-c", "sleep 12; echo still running") == "still running\n"
    _wait_until_asleep(shop)
    assert "database system is shut down" in shop.cli("logs", "deploy/db") and not _pods(shop, "db")
    assert shop.cli("database", "shell", "db", "--", "-Atc", "select 7").strip() == "7"


@pytest.mark.slow
def test_a_job_wakes_it_and_keeps_it_awake(shop: Shop, cluster: Cluster) -> None:
    command = ["sh", "-c", 'sleep 12; psql "$DATABASE_URL" -c "insert into orders values (0)"']
    spec = {"cronJobs": [{"name": "yearly", "schedule": "0 0 1 1 *", "command": command}]}
    path = _APPLICATION.format(shop.space.name)
    cluster.api.request("PATCH", path, {"spec": spec}, media_type="application/merge-patch+json")
    until("the cron job exists", lambda: shop.space.objects("CronJob"), holds=bool)
    _wait_until_asleep(shop)
    shop.cli("create", "job", "now", "--from=cronjob/yearly")
    awake = until("the database starts", lambda: _pods(shop, "db"), holds=bool)
    shop.cli("wait", "job/now", "--for=condition=Complete", "--timeout=120s")
    assert _pods(shop, "db") == awake and shop.query("delete from orders where number = 0").strip() == "DELETE 1"


@pytest.mark.slow
def test_it_is_backed_up_before_it_sleeps_and_can_be_rewound(shop: Shop, cluster: Cluster, garage) -> None:
    keys = [f"--from-literal={name}={value}" for name, value in garage.credentials.items()]
    cluster.cli("create", "secret", "generic", "s3-keys", "-n", "kube-system", *keys)
    cluster.cli("backup", "target", "set", garage.address, "--secret=s3-keys")
    try:
        _order(shop)
        _wait_until_asleep(shop)
        kept = _order(shop)
        _wait_until_asleep(shop)
        moment = dt.datetime.now(dt.UTC)
        shop.cli("clone", shop.space.name, "restored", "--from-backup")
        for command in (
            ("deploy/db", "--", "psql", "-U", "app", "-Atc", "table orders"),
            ("deploy/shop", "--", "cat", "/data/orders"),
        ):
            assert str(kept) in cluster.cli("-n", "restored", "exec", *command).split()
        cluster.cli("delete", "namespace", "restored", timeout_seconds=300)
        lost = _order(shop)
        _wait_until_asleep(shop)
        shop.cli("rollback", "app/shop", f"--at={moment.isoformat()}", "--yes")
        assert kept in shop.stored_orders() and lost not in shop.stored_orders()
        _wait_until_asleep(shop)
        _order(shop)
    finally:
        cluster.cli("backup", "target", "remove")
        cluster.cli("delete", "secret", "s3-keys", "-n", "kube-system")
