"""A site fails and repeats no request while its PostgreSQL is upgraded."""

from __future__ import annotations

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.cluster.data.databases import Databases
from tests.cluster.space import Space
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.cluster.ingress.long_holds import HOLD_SECONDS, long_holds
from tests.support.cluster.ingress.visitors import Visitors

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def patient_masters(ingress_on: Cluster):
    with long_holds(ingress_on):
        yield


def test_each_request_is_stored_once_during_an_upgrade(ingress_on: Cluster, namespace: str) -> None:
    here, host = Databases(ingress_on, Space(ingress_on.api, namespace)), "upgraded.lab"
    old, new = (database_images.push(ingress_on, f"postgres:{each}") for each in (OLD_POSTGRES, NEW_POSTGRES))
    here.run("database", "create", "postgres", "db", "--size=512Mi", f"--image={old}")
    here.shell("-c", "create table rows (number int)")
    here.run("deploy", f"--image={old}", "--name=shop", "--port=8080", "--database=db")
    site = ingress("site", (host, "/", "shop"))
    site["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] = {"number": 8080}
    here.space.create(site)
    addresses = [worker.ip for worker in ingress_on.workers]
    for address in addresses:
        wait_for_response(address, host, "/cgi-bin/row?null")
    # Each released request opens a connection, and PostgreSQL accepts 100.
    with Visitors(addresses, host, interval_seconds=1, timeout_seconds=HOLD_SECONDS, max_waiting=60) as visitors:
        visitors.wait_for_all_so_far()
        here.run("database", "upgrade", "db", f"--to={NEW_POSTGRES}", f"--image={new}")
        visitors.wait_for_all_so_far()
    assert {each.result() for each in visitors.answers} == {(200, b"stored\n")}
    stored = here.shell("-Atc", "select string_agg(number::text, ' ' order by number) from rows")
    assert list(map(int, stored.split())) == list(range(len(visitors.answers)))
