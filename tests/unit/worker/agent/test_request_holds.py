"""The node's list of holds, and its reading of the proxies' reports."""

from __future__ import annotations

import os
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.request_holds import DEPENDENTS, HELD_SINCE, HOLD_SECONDS_MAX, SITES_HELD
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice, Service, ServiceSpec
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.rpc.methods.workers import HoldParams, HoldState
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.host.proxy_files import ProxyReport, read_reports, wake_supervisor, write_holds
from orchestr8.worker.agent.node.request_holds import RequestHolds, hold_state

ADDRESSES = {("shop", "web"): "10.96.0.1", ("shop", "db"): "10.96.0.2", ("blog", "web"): "10.96.0.3"}


def assignments(*, is_marked, holds_sites=False, dependents=""):
    marks = ({HELD_SINCE: "x"} if is_marked else {}) | ({SITES_HELD: "true"} if holds_sites else {})
    marks |= {DEPENDENTS: dependents} if dependents else {}
    meta = ObjectMeta(namespace="shop", labels={SERVICE_NAME: "web"}, annotations=marks)
    proxy = Pod(metadata=ObjectMeta(namespace="kube-system", labels={PROXY_LABEL: "proxy"}))
    services = [
        Service(metadata=ObjectMeta(namespace=namespace, name=name), spec=ServiceSpec(cluster_ip=address))
        for (namespace, name), address in ADDRESSES.items()
    ]
    return SimpleNamespace(
        slices=lambda: [EndpointSlice(metadata=meta)], services=lambda: services, pods=lambda: {"proxy": proxy}
    )


class HoldingNode:
    def __init__(self, nursery):
        self.assignments, self.text = assignments(is_marked=False), ""
        self.confirmed = trio.Event()
        self.holds = RequestHolds(self, Clock(0), lambda: self.assignments, lambda _: self.confirmed.wait())
        nursery.start_soon(self.holds.run)

    async def write_proxy_holds(self, pod_uid, text):
        self.text = text
        return True

    async def read_proxy_reports(self, pod_uid):
        return []

    async def held(self):
        self.holds.changed()
        await trio.testing.wait_all_tasks_blocked()
        return [line.split()[0] for line in self.text.splitlines()]


async def test_hold_lasts_until_the_rules_for_the_new_pod_are_loaded(nursery, autojump_clock):
    node = HoldingNode(nursery)
    node.assignments = assignments(is_marked=True)
    assert await node.held() == ["10.96.0.1"]
    node.holds.rules_loaded(node.assignments)
    node.assignments = assignments(is_marked=False)
    assert await node.held() == ["10.96.0.1"]
    node.holds.rules_loaded(node.assignments)
    assert await node.held() == []


@pytest.mark.parametrize("has_masters", [True, False])
async def test_mark_holds_its_namespace_until_all_nodes_have_the_rules(nursery, autojump_clock, has_masters):
    node = HoldingNode(nursery)
    node.assignments = assignments(is_marked=True, holds_sites=True)
    assert await node.held() == ["10.96.0.2", "10.96.0.1"]
    if has_masters:
        node.assignments = assignments(is_marked=False)
    await trio.sleep(5)
    assert await node.held() == ["10.96.0.2", "10.96.0.1"]
    node.confirmed.set()
    await trio.sleep(0.1 if has_masters else HOLD_SECONDS_MAX)
    assert node.text == ""


@pytest.mark.parametrize(("dependents", "held"), [("web", ["10.96.0.1"]), ("db,gone", ["10.96.0.2", "10.96.0.1"])])
async def test_mark_holds_only_the_dependents_that_it_lists(nursery, autojump_clock, dependents, held):
    node = HoldingNode(nursery)
    node.assignments = assignments(is_marked=True, holds_sites=True, dependents=dependents)
    assert await node.held() == held
    node.assignments = assignments(is_marked=False)
    assert await node.held() == held[:1]  # until all nodes have the rules
    node.confirmed.set()
    await trio.sleep(0.1)
    assert node.text == ""


async def test_lease_holds_the_services_of_its_latest_renewal(nursery, autojump_clock):
    node = HoldingNode(nursery)
    for service in ("web", "db"):
        await node.holds._answer(HoldParams(namespace="shop", services=(service,), holder="rewind", seconds=15))
        assert await node.held() == [ADDRESSES["shop", service]]


async def test_mark_and_lease_expire_without_the_masters(nursery, autojump_clock):
    node = HoldingNode(nursery)
    node.assignments = assignments(is_marked=True)
    await node.holds._answer(HoldParams(namespace="blog", holder="drain", seconds=15))
    assert await node.held() == ["10.96.0.3", "10.96.0.1"]
    await trio.sleep(16)
    assert node.text == f"10.96.0.1 shop {HOLD_SECONDS_MAX}\n"
    await trio.sleep(HOLD_SECONDS_MAX)
    assert node.text == ""


async def test_holder_ends_only_its_own_lease(nursery, autojump_clock):
    node = HoldingNode(nursery)
    for holder, seconds in (("drain", 15), ("upgrade", 15), ("drain", 0)):
        await node.holds._answer(HoldParams(namespace="shop", holder=holder, seconds=seconds))
    assert await node.held() == ["10.96.0.2", "10.96.0.1"]
    await node.holds._answer(HoldParams(namespace="shop", holder="upgrade"))
    assert await node.held() == []


def report(is_current, written_at, is_alone=False, **in_flight):
    return ProxyReport(is_current=is_current, written_at=written_at, in_flight=in_flight, is_alone=is_alone)


@pytest.mark.parametrize(
    ("reports", "is_in_force", "in_flight"),
    [
        ([], False, 0),
        ([report(True, 98.5, web=0)], False, 0),  # from before the question
        ([report(True, 98.5, is_alone=True, web=0)], False, 0),
        ([report(True, 99.1, web=0)], False, 0),  # an old process may not have reported yet
        ([report(True, 99.1, is_alone=True, web=0)], True, 0),
        ([report(False, 100, web=0)], False, 0),
        ([report(True, 100, db=0)], False, 0),
        ([report(True, 100, web=1, db=5), report(False, 100, web=2)], True, 3),
        ([report(True, 100, web=0), report(False, 90, web=2)], True, 0),  # the old process has exited
    ],
)
def test_reports_are_combined(reports, is_in_force, in_flight):
    assert hold_state([reports], {"web"}, 99, 100) == HoldState(is_in_force=is_in_force, in_flight=in_flight)


def test_links_and_fifos_in_the_directory_of_the_pod_are_not_followed(tmp_path):
    outside, directory = tmp_path / "outside", tmp_path / "run"
    directory.mkdir()
    outside.write_text("10.96.0.1 7\n")
    (directory / "pid").write_text("3\n")
    (directory / "held-3").write_text("10.96.0.1 1\nnonsense\n")
    os.mkfifo(directory / "held-2")
    for name in ("held-1", "holds", ".holds.new"):
        (directory / name).symlink_to(outside)
    assert [(each.is_current, each.in_flight) for each in read_reports(directory)] == [(True, {"10.96.0.1": 1})]
    assert write_holds(directory, "") and outside.read_text() == "10.96.0.1 7\n"


def test_only_a_fifo_in_the_directory_itself_wakes_the_supervisor(tmp_path):
    os.mkfifo(outside := tmp_path / "outside")
    wake = tmp_path / "wake"
    with open(outside, "rb", buffering=0, opener=lambda name, _: os.open(name, os.O_RDWR | os.O_NONBLOCK)) as reader:
        wake.symlink_to(outside)
        wake_supervisor(tmp_path)
        assert reader.read() is None
        outside.replace(wake)
        wake_supervisor(tmp_path)
        assert reader.read(10) == b"\n"
    wake_supervisor(tmp_path)  # without a reader
    wake.unlink()
    wake.touch()
    wake_supervisor(tmp_path)
    assert wake.read_bytes() == b""
