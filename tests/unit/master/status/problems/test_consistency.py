"""Tests that status, doctor, /metrics and notifications report the same complete list of problems."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json

import msgspec
import trio

from orchestr8.backup.manager import BackupStatus, backup_problems
from orchestr8.doctor.pairs import clock_skew
from orchestr8.doctor.report import doctor_report
from orchestr8.master.apiserver.metrics_endpoint import write_problems
from orchestr8.master.notifications.decide import next_notice
from orchestr8.master.notifications.record import NotificationRecord
from orchestr8.master.state.batches import put
from orchestr8.master.status.cluster_status import ClockChecks
from orchestr8.master.status.problems.certificates import certificate_problems
from orchestr8.master.status.problems.proxies import Verdict, refused_configuration
from orchestr8.master.status.report import cluster_status
from orchestr8.pki import ca
from orchestr8.pki.authorities import Authorities
from orchestr8.problems import Problem, by_id
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.files.disk import DiskSpace
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.command import Txn
from orchestr8.util.clock import Clock
from orchestr8.util.exposition import Exposition
from orchestr8.worker.network.host.problems import HostNetworkFacts, RequiredPort, find_problems
from tests.simulation.cluster.world import world_of
from tests.support.master.status import ALL_THERE, LEADER, MEMBERS, holding
from tests.support.master.store_health import HELD
from tests.support.metrics.endpoint import samples
from tests.support.problems.listing import NO_CLASS, NOW, QUOTA, STUCK, condition, made
from tests.support.problems.shared import waiting_pod
from tests.support.problems.volumes import claimed
from tests.support.volumes.replicated_states import frozen_in_state

WHOM = {
    "CreateContainerConfigError": "pod shop/placed",
    "ImagePullBackOff": "deployment shop/web",
    "ProxyRefusedConfiguration": "node w1",
    "FirewallClosesPort": "node w1",
    "NetworkUnavailable": "node w1",
    "DiskPressure": "node w1",
    "ProgressDeadlineExceeded": "deployment shop/web",
    "ClaimWaits": "persistentvolumeclaim shop/web",
    "QuotaRefuses": "replicaset shop/more",
    "CAEnds": "cluster",
    "BackupOld": "master m1",
    "LowOnSpace": "master m1",
    "ClockSkew": "cluster",
    "VersionSkew": "cluster",
}


def troubled_status(now, first_seen):
    facts = HostNetworkFacts(
        node_ip="192.0.2.1",
        peers=["192.0.2.2"],
        required_ports=[RequiredPort(protocol="udp", port=4789, purpose="VXLAN")],
        iptables_rules={"iptables": "-P INPUT DROP\n"},
    )
    (firewall,) = find_problems(facts)
    conditions = [
        condition("Ready", "True"),
        condition("DiskPressure", "True"),
        condition("HostFitsPods", "False", reason=firewall.name, message=firewall.message),
        condition("NetworkUnavailable", "True", message="no link of this host has the address 192.0.2.1"),
    ]
    view = holding(
        made("Node", "w1", status={"conditions": conditions, "nodeInfo": {"kubeletVersion": "v0.1.0"}}),
        waiting_pod("placed", "CreateContainerConfigError", None),
        waiting_pod("web-1", "ImagePullBackOff"),
        made("Deployment", spec={"replicas": 3}, status=STUCK),
        made("ReplicaSet", "more", status={"conditions": [condition("ReplicaFailure", "True", message=QUOTA)]}),
        made("PersistentVolumeClaim", status={"phase": "Pending"}),
        NO_CLASS,
    )
    authority = ca.create(NOW)
    old_authority = ca.create(NOW - (authority.certificate.not_valid_after_utc - NOW) + dt.timedelta(days=9))
    measured = [
        refused_configuration(made("Pod", "proxy", spec={"nodeName": "w1"}), Verdict(refusal="a bad route")),
        *backup_problems(BackupStatus(master="m1", enabled=True, directory="", since=NOW - dt.timedelta(days=2)), now),
        *certificate_problems(view, (), Authorities(old_authority), now),
        clock_skew({"m1": 0, "m2": 0, "m3": 60}),
    ]
    stats = dataclasses.replace(HELD, disk_free_bytes=1 << 29)
    raft = dataclasses.replace(LEADER, stats=stats, versions={"m1": "0.2.0"})
    return json.loads(json.dumps(cluster_status(raft, MEMBERS, ALL_THERE, view, None, now, measured, first_seen)))


def test_each_problem_is_complete_and_identical_in_every_output():
    first_seen = {each["id"]: NOW for each in troubled_status(NOW, {})["problems"]}
    now = NOW + dt.timedelta(minutes=5)
    status = troubled_status(now, first_seen)
    assert sorted((each["reason"], each["hurts"]) for each in status["problems"]) == sorted(WHOM.items())
    listed = msgspec.convert(status["problems"], list[Problem])
    for each, line in zip(listed, status["warnings"], strict=True):
        assert each.since <= NOW and f"{each.cause}, for " in line and line.endswith(each.remedy)
        assert any(program in each.remedy for program in ("orchestr8 ", "iptables ", "du ", "timedatectl "))

    assert list(doctor_report([], [], listed).problems) == listed
    write_problems(series := Exposition(""), listed)
    named = [each.labels for each in samples(series.text()) if each.name == "orchestr8_problem"]
    assert {each["reason"]: each["hurts"] for each in named} == WHOM
    assert list(next_notice(NotificationRecord(), by_id(listed), {}, now).opened) == [
        each["id"] for each in status["problems"]
    ]


def test_missing_master_or_quorum_is_dated_from_the_last_contact():
    for raft, progress in (
        (LEADER, ALL_THERE | {"m3": FollowerProgress(0, False, 600.0)}),
        (dataclasses.replace(LEADER, connected=(), last_contact_seconds=600.0), None),
    ):
        (line,) = cluster_status(raft, MEMBERS, progress, holding(), now=NOW, first_seen={})["warnings"]
        assert ", for 10 m. Next" in line


async def test_node_clock_skew_is_detected_from_usage_timestamps(autojump_clock):
    clock = Clock(NOW.timestamp())

    async def no_other_master(_method, _params):
        return []

    async def wrong(ahead_seconds):
        usage = {"w1": 0, "w2": ahead_seconds}
        usage = {name: NodeUsage(clock.now().timestamp() + seconds, 10, 0, 0) for name, seconds in usage.items()}
        return [each.hosts for each in await ClockChecks("m1", clock, no_other_master).problems(usage)]

    assert [await wrong(seconds) for seconds in (-600, -90, 0, 30)] == [[("w2",)], [], [], [("w2",)]]


async def test_status_of_a_single_master_warns_about_a_protected_volume(autojump_clock):
    claim, volume = claimed(on="gone")
    objects = (made("Namespace", "shop", {"namespace": ""}), claim, frozen_in_state(volume, "Protected", "gone m1"))
    async with world_of(seed=1, masters=1, workers=0) as world:
        await trio.sleep(10)
        await world.stores()[0].propose(Txn("volume", (), tuple(map(put, objects))))
        problems = (await world.api()[0].status_fn())["problems"]
        (found,) = (each for each in problems if each["reason"] == "VolumeNeedsMasters")
        assert found["severity"] == "warning" and found["cause"].startswith("losing host m1 would stop its pods")


async def test_all_masters_list_the_same_problems_and_readers_share_one_result(autojump_clock):
    async def nearly_full():
        return DiskSpace(100 << 30, 1 << 30)

    async with world_of(seed=1, masters=3, workers=0) as world:
        world.masters["m2"].disk.space = nearly_full
        await trio.sleep(40)
        for deps in world.api():
            (found,) = (await deps.recent_status_fn()).problems.values()
            assert (found.reason, found.hurts, found.severity) == ("LowOnSpace", "master m2", "warning")
        read = []

        async def browser():
            read.append(await deps.recent_status_fn())

        await trio.sleep(60)
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(browser)
        assert all(each is read[0] for each in read)
        assert list(read[0].problems.values()) == [found]  # the start time is unchanged too
