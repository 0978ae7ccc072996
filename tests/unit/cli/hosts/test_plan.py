"""Tests of the steps that `orchestr8 cluster` plans, and of the checks before the first step."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from orchestr8.cli.hosts.remote import plan
from orchestr8.cli.hosts.remote.cluster_file import Login, WantedHost
from orchestr8.cli.hosts.remote.observed import ClusterState, JoinedRole, ObservedHost, ObservedMember
from orchestr8.errors import Conflict
from orchestr8.release.manifest import ReleaseManifest
from tests.support.doctor.systems import system

OURS = frozenset({b"ours"})
ADDRESSES = {name: f"10.0.0.{number}" for number, name in enumerate(("m1", "m2", "m3", "w1", "w2"), start=1)}
SIZES = {"stub_bytes": 1, "stub_sha256": "", "archive_bytes": 1, "archive_sha256": "", "tree_bytes": 1}
FILE = ReleaseManifest(version="0.2", commit="", architecture="x86_64", upgrades_from="0.1.0", **SIZES)


def bare(name, *roles, **facts):
    roles = roles or ("master" if name.startswith("m") else "worker",)
    host = ObservedHost(WantedHost(Login(name), roles), name, architecture="x86_64", addresses=(ADDRESSES[name],))
    return replace(host, **facts)


def joined(name, *roles, running=True, authorities=OURS, **facts):
    host = bare(name, *roles, has_program=True, has_units=True, file_version=FILE.version)
    return replace(host, roles={role: JoinedRole(name, authorities, running) for role in host.wanted.roles}, **facts)


def of_up(name, *wanted_roles, authorities=OURS, **facts):
    """Return a host on which `orchestr8 up` has created a cluster."""
    host = joined(name, "master", "worker", running=False, authorities=authorities, has_run_up=True, **facts)
    return replace(host, wanted=WantedHost(Login(name), wanted_roles))


def interrupted(name, command, **facts):
    host = joined(name, **facts)
    return replace(host, roles={role: replace(each, unfinished=command) for role, each in host.roles.items()})


def cluster(masters="m1 m2 m3", nodes="w1", leader="m1", version=FILE.version):
    def members(names):
        return {
            name.rstrip("?"): ObservedMember(ADDRESSES[name.rstrip("?")], version, "?" not in name)
            for name in names.split()
        }

    return ClusterState(leader, "10.0.0.1:7443", members(masters), members(nodes))


def output(steps):
    return [" ".join(filter(None, (step.action, str(step.host), step.role))) for step in steps]


def all_joined(**facts):
    return [joined(name, **facts) for name in ("m1", "m2", "m3", "w1")]


def test_binary_is_installed_on_all_hosts_before_init():
    steps = plan.plan_growth([bare("m1", "master", "worker"), bare("m2"), bare("w1")], None, FILE)
    assert output(steps) == [
        *("install m1", "install m2", "install w1", "init m1 master"),
        *("join m2 master", "join m1 worker", "join w1 worker"),
    ]


def test_converged_cluster_needs_no_steps_or_binary():
    assert plan.plan_growth(all_joined(), cluster(), None) == []


def test_hosts_and_roles_that_are_not_listed_are_never_removed():
    only_master = replace(joined("m1", "master", "worker"), wanted=WantedHost(Login("m1"), ("master",)))
    only_worker = replace(joined("m2", "master", "worker"), wanted=WantedHost(Login("m2"), ("worker",)))
    assert plan.plan_growth([only_master, only_worker], cluster("m1 m2 m3?", "m1 m2 w1 w2?"), FILE) == []


def test_interrupted_run_resumes_where_it_stopped():
    installed = bare("m3", has_program=True, has_units=True, file_version=FILE.version)
    hosts = [joined("m1"), joined("m2"), installed, joined("w1", running=False), bare("w2")]
    steps = plan.plan_growth(hosts, cluster("m1 m2", ""), FILE)
    assert output(steps) == ["install w2", "start w1 worker", "join m3 master", "join w2 worker"]


@pytest.mark.parametrize("wanted_roles", [("master", "worker"), ("master",), ()], ids=["both", "master", "add"])
@pytest.mark.parametrize(("version", "first"), [(FILE.version, []), ("0.1.5", ["install m1"]), ("", ["install m1"])])
def test_cluster_created_by_up_is_adopted_before_others_join(wanted_roles, version, first):
    hosts = [bare("m2"), of_up("m1", *wanted_roles, file_version=version), bare("w1")]
    assert output(plan.plan_growth(hosts, None, FILE)) == [*first, "adopt m1 master"]


def test_an_interrupted_init_or_join_is_repeated():
    hosts = [interrupted("m1", "master init", running=False), bare("w1")]
    assert output(plan.plan_growth(hosts, None, FILE)) == ["resume init m1 master"]
    hosts = [joined("m1"), interrupted("m2", "join", running=False), interrupted("w1", "join")]
    assert output(plan.plan_growth(hosts, cluster("m1 m2?"), FILE)) == ["join m2 master", "join w1 worker"]


def test_first_master_that_lost_its_disk_rejoins_without_init():
    hosts = [bare("m1", "master", "worker"), joined("m2"), joined("m3")]
    steps = plan.plan_growth(hosts, cluster("m1? m2 m3", "m1", leader="m2"), FILE)
    assert output(steps) == ["install m1", "delete node m1 worker", "join m1 master", "join m1 worker"]


def test_stopped_masters_are_started_before_further_planning():
    hosts = [joined("m1", running=False), joined("m2", running=False), bare("m3")]
    assert output(plan.plan_growth(hosts, None, FILE)) == ["start m1 master", "start m2 master"]


@pytest.mark.parametrize(
    ("first", "other", "address"),
    [
        (bare("m1", reached_at="10.0.0.1"), bare("w1"), "10.0.0.1"),
        (bare("m1"), bare("w1", reached_from="10.0.0.1"), "10.0.0.1"),
        (bare("m1", reached_at="127.0.1.1"), bare("w1", reached_from="10.9.9.9"), ""),
        (bare("m1", reached_at="fe80::1", addresses=("fe80::1",)), bare("w1"), ""),
    ],
)
def test_first_master_uses_the_address_of_the_ssh_connections(first, other, address):
    assert [step.address for step in plan.plan_growth([first, other], None, FILE) if step.action == "init"] == [address]


@pytest.mark.parametrize(
    ("hosts", "state", "program", "remedy"),
    [
        ([bare("w1")], None, FILE, "specify one with --masters"),
        ([bare("m1"), joined("w1")], None, FILE, "none of these hosts is one of its masters"),
        (
            [joined("m1"), joined("w1", authorities=frozenset({b"x"}))],
            cluster(),
            FILE,
            "w1 belongs to a different cluster",
        ),
        ([joined("m1"), bare("m2"), bare("m3")], cluster("m1 m2? m3?", leader=""), FILE, "has no quorum"),
        ([bare("m1"), bare("m2", host_name="m1")], None, FILE, "m1 and m2 are both named m1"),
        ([bare("m1", host_name="my_host")], None, FILE, "'my_host' is not a valid name for m1"),
        ([bare("m1", has_systemd=False)], None, FILE, "systemd is not running on m1"),
        ([bare("m1"), of_up("w1", "worker")], None, FILE, "add the host to --masters too"),
        ([of_up("m1"), of_up("m2", authorities=frozenset({b"x"}))], None, FILE, "clusters cannot be merged"),
        ([bare("m1", architecture="aarch64")], None, FILE, "m1 is aarch64"),
        ([bare("m1")], None, None, "specify one with --program"),
        ([joined("m1"), bare("w2")], cluster(version="0.1.0"), FILE, "the masters run 0.1.0"),
        ([joined("m1"), bare("w2", host_name="w1")], cluster(nodes="w1?"), FILE, "a worker w1 at 10.0.0.4"),
        ([joined("m1"), bare("w2", "master", host_name="m3")], cluster("m1 m2 m3?"), FILE, "a master m3 at 10.0.0.3"),
        ([joined("m1"), joined("m3")], cluster("m1 m2"), FILE, "m3 was removed as a master"),
        (
            [bare("m1", wanted=WantedHost(Login("m1"), ("master",), "", "10.1.1.1"))],
            None,
            FILE,
            "not have the address 10.1.1.1",
        ),
    ],
)
def test_unsafe_growth_is_rejected(hosts, state, program, remedy):
    with pytest.raises(Conflict, match=remedy):
        plan.plan_growth(hosts, state, program)


def test_existing_worker_may_stay_on_an_old_system():
    assert plan.plan_growth(all_joined(system=system("Ubuntu 22")), cluster(), FILE) == []


def test_hosts_count_as_one_cluster_during_ca_rotation():
    hosts = [joined("m1", authorities=OURS | {b"next"}), joined("w1")]
    assert plan.plan_growth(hosts, cluster("m1"), FILE) == []


def test_members_missing_from_the_cluster_file_are_reported():
    assert plan.unlisted([joined("m1"), joined("m2"), joined("m3")], cluster(nodes="m3 w1")) == ["node m3", "node w1"]


@pytest.mark.parametrize(("leader", "order"), [("m1", "m2 m3 m1 w1"), ("m2", "m1 m3 m2 w1")])
def test_virtualenv_hosts_are_upgraded_over_ssh_with_the_leader_last(leader, order):
    hosts = all_joined(file_version="")
    steps = plan.plan_upgrade([hosts[3], *hosts[:3]], cluster(leader=leader, version="0.1.0"), FILE)
    assert output(steps) == ["back up m1", *(f"replace {name}" for name in order.split())]


def test_host_with_the_new_binary_but_an_old_process_is_restarted():
    state = cluster()
    state.nodes["w1"] = ObservedMember(ADDRESSES["w1"], "0.1.0")
    assert output(plan.plan_upgrade(all_joined(), state, FILE)) == ["back up m1", "replace w1"]


def test_hosts_that_run_the_release_binary_upgrade_themselves():
    assert output(plan.plan_upgrade(all_joined(file_version="0.1.5"), cluster(version="0.1.5"), FILE)) == ["upgrade m1"]
    assert plan.plan_upgrade(all_joined(), cluster(), FILE) == []


@pytest.mark.parametrize(
    ("hosts", "state", "changes", "remedy"),
    [
        (all_joined(file_version=""), cluster("m1 m2 m3?", version="0.1.0"), {}, "master m3 is not connected"),
        (all_joined(file_version="")[1:], cluster(version="0.1.0"), {}, "master m1 is not among the hosts"),
        (all_joined(file_version=""), cluster(version="0.1.0"), {"upgrades_from": "0.1.5"}, "upgrade to 0.1.5 first"),
        (all_joined(file_version=""), cluster(version="0.3"), {}, "newer than the binary"),
        (all_joined(file_version="", running=False), cluster(version="0.1.0"), {}, "the worker on w1 is not running"),
    ],
)
def test_unsafe_upgrade_is_rejected(hosts, state, changes, remedy):
    with pytest.raises(Conflict, match=remedy):
        plan.plan_upgrade(hosts, state, msgspec.structs.replace(FILE, **changes))


def test_destroy_removes_masters_last_and_rejects_mixed_clusters():
    assert output(plan.plan_destruction([joined("m1"), joined("w1"), bare("w2")])) == [
        "uninstall w1",
        "uninstall m1 master",
    ]
    with pytest.raises(Conflict, match="a different cluster"):
        plan.plan_destruction([joined("m1"), joined("m2", authorities=frozenset({b"x"}))])


def test_discovered_hosts_are_deduplicated_and_must_be_members():
    master = joined("m1", wanted=WantedHost(Login("gate", "admin", 2222)))
    found = plan.other_hosts(master, cluster(nodes="m1 m3 w1"))
    assert sorted(str(each.login) for each in found) == ["admin@10.0.0.2", "admin@10.0.0.3", "admin@10.0.0.4"]
    with pytest.raises(Conflict, match="w1 is not the host that the cluster has"):
        plan.require_members([master, bare("w1", has_program=True)])


def restored(masters, nodes):
    """Return a cluster that was restored on m1. The names with "?" have not returned."""
    state = cluster(masters, nodes)
    for members in (state.masters, state.nodes):
        members.update({name: replace(each, is_awaited=not each.is_up) for name, each in members.items()})
    return state


def test_restore_installs_on_all_hosts_and_is_repeated_after_an_interruption():
    hosts = [bare("m1"), bare("m2"), joined("w1")]
    assert output(plan.plan_restore(hosts, None, FILE, "url")) == ["install m1", "install m2", "restore m1 master"]
    hosts = [joined("w1"), interrupted("m1", "master init --restore")]
    assert output(plan.plan_restore(hosts, cluster("m1"), FILE, "url")) == ["restore m1 master"]


def test_new_keys_refuse_a_surviving_worker_before_anything_is_restored():
    with pytest.raises(Conflict, match="w1 is a node of the former cluster"):
        plan.plan_restore([bare("m1"), joined("w1")], None, FILE, "url", new_keys=True)


@pytest.mark.parametrize("restored_from", ["", "another"])
def test_restore_never_replaces_a_master_that_has_its_data(restored_from):
    with pytest.raises(Conflict, match="m2 is still a master"):
        plan.plan_restore([bare("m1"), joined("m2", running=False, restored_from=restored_from)], None, FILE, "url")


def test_restore_keeps_the_nodes_of_listed_hosts_and_removes_the_others_last():
    first = joined("m1", restored_from="url")
    hosts = [first, bare("m2", "master", "worker", has_program=True, has_units=True, file_version="0.2"), joined("w1")]
    steps = plan.plan_restore(hosts, restored("m1 m2? m3?", "m2? m3? w1? w2"), FILE, "url")
    assert output(steps) == ["reconnect w1 worker", "drop m1 master", "join m2 worker", "join m2 master"]
    assert [step.member for step in steps] == ["", "m3", "m2", ""]
    hosts = [first, joined("m2", "master", "worker"), joined("w1")]
    (step,) = plan.plan_restore(hosts, restored("m1 m2", "m2 m3? w1 w2"), FILE, "url")
    assert (step.action, step.role, step.member) == ("drop", "worker", "m3")
    assert plan.plan_restore(hosts, restored("m1 m2", "m2 w1 w2"), FILE, "url") == []


@pytest.mark.parametrize("file_version", ["", "0.1.5"])
def test_one_old_offline_node_prevents_the_upgrade(file_version):
    state = cluster(version="0.1.5")
    state.nodes["w9"] = ObservedMember("10.0.0.9", "0.1.0", is_up=False)
    program = msgspec.structs.replace(FILE, upgrades_from="0.1.5")
    with pytest.raises(Conflict, match=r"^w9: 0\.1\.0 is too old .* upgrade to 0\.1\.5 first$"):
        plan.plan_upgrade(all_joined(file_version=file_version), state, program)
