from __future__ import annotations

import math
from datetime import timedelta

import msgspec
import pytest

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeCondition, Taint
from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.settings import DEFAULTS, ClusterSettingsSpec
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.meta import OwnerReference, with_metadata
from orchestr8.api.pods.default_tolerations import with_default_tolerations
from orchestr8.api.pods.pod import Pod, PodSpec, Toleration
from orchestr8.api.storage.replication import CopyReport, with_reports
from orchestr8.api.well_known import NOT_READY_TAINT, OUT_OF_SERVICE_TAINT, UNREACHABLE_TAINT
from orchestr8.master.controllers.node import node_lifecycle
from orchestr8.master.controllers.node.failure_detector import FailureDetector, HostEvidence, is_dead
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, node, pod
from tests.support.problems.volumes import claimed, user
from tests.support.volumes.replicated_states import in_state

LEASE, EVICTION = limits.NODE_LEASE_SECONDS, limits.EVICTION_SECONDS
BUSY_LEASE = 40


class Cluster(World):
    """A cluster whose nodes send heartbeats unless they are in ``dead``."""

    def __init__(self, *nodes: str) -> None:
        super().__init__()
        self.seen: dict[str, float] = {}
        self.expected: dict[str, float] = {}
        self.dead: set[str] = set()
        self.answering: set[str] = set()  # hosts that respond to probes although their worker is silent
        self.booting: set[str] = set()  # hosts whose worker has not been seen since all masters restarted
        self.answered: dict[str, float] = {}
        self.site_lost_at = -math.inf
        self.is_probe_pending = False
        self.judge = FailureDetector(self, self.seconds, hosts=self)
        for name in nodes:
            self.put(node(name))

    def last_seen(self, name: str) -> float:
        return self.seen.get(name, 0.0)

    def expected_until(self, name: str) -> float:
        return self.expected.get(name, 0.0)

    def evidence(self, name: str) -> HostEvidence:
        unanswered_at = -math.inf if self.is_probe_pending else self.seconds
        return HostEvidence(self.answered.get(name, 0.0), unanswered_at, name not in self.booting, self.site_lost_at)

    def set_leases(self, **leases: str) -> None:
        self.put(msgspec.structs.replace(DEFAULTS, spec=ClusterSettingsSpec(nodes=NodeSettings(**leases))))

    def pass_time(self, seconds: float) -> None:
        """Advance time in one-second steps. In each, live nodes send a heartbeat and every node is reconciled."""
        for _ in range(round(seconds)):
            self.seconds += 1
            for each in self.list(Node):
                if each.metadata.name not in self.dead:
                    self.seen[each.metadata.name] = self.seconds
            self.answered |= dict.fromkeys(self.answering, self.seconds)
            self.look()

    def look(self) -> None:
        for key in list(node_lifecycle.all_keys(self.view)):
            self.step(node_lifecycle.decide, key, self.judge)

    def ready(self, name: str) -> str:
        return find_condition(self.get(Node, name, ""), "Ready").status

    def taints(self, name: str) -> set[tuple[str, str]]:
        return {(taint.key, taint.effect) for taint in self.get(Node, name, "").spec.taints}

    def report(self, name: str, **conditions: str) -> None:
        """Set the conditions as the node's worker would."""
        reported = tuple(NodeCondition(type=kind, status=status) for kind, status in conditions.items())
        self.change(self.get(Node, name, ""), status={"conditions": reported})

    def untouched_pods(self) -> set[str]:
        return {each.metadata.name for each in self.list(Pod) if each.metadata.deletion_timestamp is None}

    def run_pod(self, name: str, on: str, *tolerations: Toleration, owner: str = "ReplicaSet"):
        """Create a ready pod. With an empty ``owner``, no controller would replace it."""
        reference = OwnerReference(api_version="apps/v1", kind=owner, name="web", uid="u-web", controller=True)
        created = self.put(pod(name, on=on, owner_references=(reference,) if owner else ()))
        if tolerations:
            created = self.change(created, spec={"tolerations": tolerations})
        return self.set_ready(created)


def test_node_with_heartbeats_stays_ready():
    cluster = Cluster("n1", "n2", "n3")
    revision = cluster.state.revision
    cluster.pass_time(60)
    assert cluster.state.revision == revision


def test_lease_expiry_marks_the_node_unknown_and_its_pods_not_ready():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE - 1)
    assert cluster.ready("n1") == "True"
    cluster.pass_time(1)
    assert cluster.ready("n1") == "Unknown"
    assert cluster.taints("n1") == {(UNREACHABLE_TAINT, "NoSchedule"), (UNREACHABLE_TAINT, "NoExecute")}
    assert not cluster.get(Pod, "a").is_ready


def test_restarting_worker_gets_a_longer_lease():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead, cluster.expected = {"n1"}, {"n1": cluster.seconds + 3 * LEASE}
    cluster.pass_time(3 * LEASE - 1)
    assert cluster.ready("n1") == "True" and cluster.get(Pod, "a").is_ready
    cluster.pass_time(1)
    assert cluster.ready("n1") == "Unknown"


@pytest.mark.parametrize(("answering", "seconds_left"), [({"n1"}, 300 - BUSY_LEASE), (set(), LEASE)])
def test_raised_busy_lease_postpones_a_pending_eviction_while_the_host_responds(answering, seconds_left):
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.pass_time(1)
    cluster.dead = cluster.answering = {"n1"}
    cluster.pass_time(BUSY_LEASE)
    assert cluster.ready("n1") == "Unknown"
    cluster.set_leases(busy_lease_duration="5m")
    cluster.answering = answering
    cluster.pass_time(seconds_left - 1)
    assert cluster.untouched_pods() == {"a"}
    cluster.pass_time(1)
    assert cluster.untouched_pods() == set()


def test_only_pods_of_the_silent_node_are_evicted_after_the_timeout():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.run_pod("b", "n2")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + EVICTION - 1)
    assert cluster.get(Pod, "a") is not None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None
    assert cluster.get(Pod, "b").is_ready


@pytest.mark.parametrize(
    ("phase", "reasons"), [("Running", ["DeletionByTaintManager"]), ("Succeeded", []), ("Failed", [])]
)
def test_evicted_pod_with_a_finalizer_gets_the_disruption_condition(phase, reasons):
    cluster = Cluster("n1", "n2", "n3")
    running = cluster.run_pod("a", "n1")
    cluster.put(with_metadata(cluster.change(running, status={"phase": phase}), finalizers=("batch/job",)))
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + EVICTION)
    conditions = cluster.get(Pod, "a").status.conditions
    assert [each.reason for each in conditions if each.type == "DisruptionTarget"] == reasons


def test_terminating_pod_is_removed_when_its_node_is_lost():
    cluster = Cluster("n1", "n2", "n3")
    ending = cluster.run_pod("a", "n1")
    cluster.put(with_metadata(ending, deletion_timestamp=cluster.now.wall, deletion_grace_period_seconds=30))
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + EVICTION)
    assert cluster.get(Pod, "a") is None


@pytest.mark.parametrize(("seconds", "operator"), [(20, "Exists"), (0, "Exists"), (None, "Exists")])
def test_toleration_sets_the_eviction_timeout(seconds, operator):
    cluster = Cluster("n1", "n2", "n3")
    toleration = Toleration(key=UNREACHABLE_TAINT, operator=operator, effect="NoExecute", toleration_seconds=seconds)
    cluster.run_pod("a", "n1", toleration)
    cluster.dead = {"n1"}
    if seconds is None:
        cluster.pass_time(300)
        assert cluster.get(Pod, "a") is not None
        return
    cluster.pass_time(LEASE + seconds - 1)
    assert cluster.get(Pod, "a") is not None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


def test_cluster_setting_changes_the_eviction_timeout():
    cluster = Cluster("n1", "n2", "n3")
    cluster.judge = msgspec.structs.replace(cluster.judge, eviction_seconds=60)
    cluster.run_pod("a", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + 59)
    assert cluster.get(Pod, "a") is not None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


def test_node_that_recovers_in_time_keeps_its_pods():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + EVICTION - 1)
    cluster.dead = set()
    cluster.pass_time(1)
    assert cluster.ready("n1") == "True"
    assert cluster.taints("n1") == set()
    assert cluster.get(Pod, "a").is_ready


def test_silent_node_whose_host_responds_keeps_its_pods_for_a_minute():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead, cluster.answering = {"n1"}, {"n1"}
    revision = cluster.state.revision
    cluster.pass_time(BUSY_LEASE - 1)
    assert cluster.state.revision == revision
    cluster.pass_time(1)
    assert cluster.ready("n1") == "Unknown" and not cluster.get(Pod, "a").is_ready
    assert "40 s, but the host responds to probes" in find_condition(cluster.get(Node, "n1", ""), "Ready").message
    cluster.pass_time(LEASE + limits.ANSWERING_EVICTION_SECONDS - BUSY_LEASE - 1)
    assert cluster.get(Pod, "a") is not None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


@pytest.mark.parametrize(
    ("leases", "answers", "not_ready", "evicted"),
    [
        ({"lease_duration": "20s"}, False, 20, 23),
        ({"lease_duration": "20s"}, True, 40, 80),
        ({"lease_duration": "1m"}, True, 60, 120),
        ({"busy_lease_duration": "5s"}, True, 5, 65),
        ({"busy_lease_duration": "2m"}, True, 120, 120),
        ({"busy_lease_duration": "2m"}, False, 5, 8),
    ],
)
def test_settings_change_the_leases(leases, answers, not_ready, evicted):
    cluster = Cluster("n1", "n2", "n3")
    cluster.set_leases(**leases)
    cluster.run_pod("a", "n1")
    cluster.dead, cluster.answering = {"n1"}, {"n1"} if answers else set()
    for second in range(1, evicted + 1):
        cluster.pass_time(1)
        assert (cluster.ready("n1") == "True", cluster.untouched_pods() == {"a"}) == (
            second < not_ready,
            second < evicted,
        )


def test_mass_failure_is_judged_by_the_configured_lease():
    cluster = Cluster("n1", "n2", "n3")
    cluster.set_leases(lease_duration="20s")
    cluster.run_pod("a", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(10)
    cluster.dead = {"n1", "n2"}
    cluster.pass_time(20 + EVICTION - 10)
    assert cluster.untouched_pods() == set(), "n2 has been silent for less than a lease"


def test_host_that_responds_again_after_a_reboot_is_not_ready_before_its_heartbeat():
    cluster = Cluster("n1", "n2", "n3")
    cluster.pass_time(1)
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE)
    cluster.answering = {"n1"}
    cluster.pass_time(LEASE)
    assert cluster.ready("n1") == "Unknown"


def test_responding_host_has_the_short_lease_until_its_worker_was_heard():
    cluster = Cluster("n1", "n2", "n3")
    cluster.dead = cluster.answering = cluster.booting = {"n1"}
    cluster.pass_time(LEASE)
    assert cluster.ready("n1") == "Unknown"


def test_lease_expires_only_after_a_probe_has_failed():
    cluster = Cluster("n1", "n2", "n3")
    cluster.dead, cluster.is_probe_pending = {"n1"}, True
    cluster.pass_time(2 * LEASE)
    plan = node_lifecycle.decide(cluster.view, Key("Node", "", "n1"), cluster.now, cluster.judge)
    assert cluster.ready("n1") == "True" and plan.wake_at <= cluster.now.wall + timedelta(seconds=0.1)
    cluster.is_probe_pending = False
    cluster.look()
    assert cluster.ready("n1") == "Unknown"


@pytest.mark.parametrize(
    ("own", "given_seconds", "answers", "seconds"),
    [
        ((), EVICTION, False, EVICTION),
        ((), EVICTION, True, limits.ANSWERING_EVICTION_SECONDS),
        ((), 20, False, 20),  # the setting was different when the pod was created
        ((), 20, True, limits.ANSWERING_EVICTION_SECONDS),
        ((Toleration(key=NOT_READY_TAINT, operator="Exists"),), EVICTION, True, limits.ANSWERING_EVICTION_SECONDS),
        ((Toleration(key=UNREACHABLE_TAINT, operator="Exists", toleration_seconds=45),), 3, True, 45),
        ((Toleration(key=UNREACHABLE_TAINT, operator="Exists", toleration_seconds=6),), 3, True, BUSY_LEASE - LEASE),
    ],
)
def test_default_tolerations_do_not_shorten_the_wait_for_a_responding_host(own, given_seconds, answers, seconds):
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1", *with_default_tolerations(PodSpec(tolerations=own), given_seconds).tolerations)
    cluster.dead, cluster.answering = {"n1"}, {"n1"} if answers else set()
    cluster.pass_time(LEASE + seconds - 1)
    assert cluster.get(Pod, "a") is not None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


def test_pods_are_evicted_one_lease_after_the_host_stops_responding():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead, cluster.answering = {"n1"}, {"n1"}
    cluster.pass_time(LEASE + 20)
    cluster.answering = set()
    cluster.pass_time(LEASE - 1)
    assert cluster.get(Pod, "a").is_ready
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


@pytest.mark.parametrize(("owner", "booting"), [("", set()), ("ReplicaSet", {"n1"})])
def test_bare_pods_and_booting_hosts_get_the_kubernetes_timeout(owner, booting):
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1", owner=owner)
    cluster.dead, cluster.booting = {"n1"}, booting
    cluster.pass_time(LEASE + 300 - 1)
    assert cluster.get(Pod, "a").metadata.deletion_timestamp is None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


def test_host_is_not_dead_before_it_has_been_probed():
    assert not is_dead(HostEvidence(unanswered_at=9.0), silent_since=10.0, now=30.0)
    assert is_dead(HostEvidence(unanswered_at=13.0), silent_since=10.0, now=30.0)


def test_node_recovery_does_not_mark_unready_containers_ready():
    cluster = Cluster("n1", "n2", "n3")
    running = cluster.run_pod("a", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE)
    conditions = tuple(
        msgspec.structs.replace(each, status="False") for each in cluster.get(Pod, "a").status.conditions
    )
    cluster.change(running, status={"conditions": conditions})
    cluster.dead = set()
    cluster.pass_time(2)
    assert not cluster.get(Pod, "a").is_ready


@pytest.mark.parametrize(
    ("nodes", "dead", "evicted"),
    [(1, 1, False), (2, 1, True), (2, 2, False), (3, 1, True), (3, 2, False), (4, 2, True), (5, 3, False)],
)
def test_nothing_is_evicted_when_more_than_half_of_the_nodes_fall_silent_together(nodes, dead, evicted):
    names = [f"n{number}" for number in range(nodes)]
    cluster = Cluster(*names)
    for name in names:
        cluster.run_pod(f"p-{name}", name)
    cluster.dead = set(names[:dead])
    cluster.pass_time(60)
    left = {each.metadata.name for each in cluster.list(Pod)}
    assert left == {f"p-{name}" for name in (names[dead:] if evicted else names)}


def test_eviction_resumes_when_most_nodes_have_recovered():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead = {"n1", "n2"}
    cluster.pass_time(60)
    assert cluster.get(Pod, "a") is not None
    cluster.dead = {"n1"}
    cluster.pass_time(2)
    assert cluster.get(Pod, "a") is None


def test_sequential_failures_evict_from_all_nodes_but_the_last():
    cluster = Cluster("n1", "n2", "n3")
    for name in ("n1", "n2", "n3"):
        cluster.run_pod(f"p-{name}", name)
        cluster.dead.add(name)
        cluster.pass_time(60)
    assert [each.metadata.name for each in cluster.list(Pod)] == ["p-n3"]


def test_new_leader_does_not_count_a_long_dead_node_as_a_mass_failure():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("b", "n2")
    cluster.dead = {"n1"}
    cluster.pass_time(60)
    cluster.dead = {"n1", "n2"}
    cluster.judge = FailureDetector(cluster, cluster.seconds, hosts=cluster)
    cluster.pass_time(LEASE + EVICTION)
    assert cluster.get(Pod, "b") is None


def test_new_leader_does_not_mark_a_silent_node_ready():
    cluster = Cluster("n1", "n2", "n3")
    tolerant = Toleration(key=UNREACHABLE_TAINT, operator="Exists", toleration_seconds=600)
    cluster.run_pod("a", "n1", tolerant)
    cluster.dead = {"n1"}
    cluster.pass_time(300)
    cluster.judge = FailureDetector(cluster, cluster.seconds, hosts=cluster)
    cluster.pass_time(1)
    assert cluster.ready("n1") == "Unknown"
    cluster.pass_time(500)
    assert cluster.get(Pod, "a").metadata.deletion_timestamp is None
    cluster.pass_time(LEASE + 100)
    assert cluster.get(Pod, "a") is None


def test_a_new_leader_gives_every_node_a_full_lease():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.seconds += 3_600  # all masters were down
    cluster.judge = FailureDetector(cluster, cluster.seconds, hosts=cluster)
    cluster.look()
    cluster.seconds += LEASE - 1
    cluster.look()
    assert [cluster.ready(name) for name in ("n1", "n2", "n3")] == ["True"] * 3
    assert cluster.get(Pod, "a").is_ready


def test_clock_step_triggers_no_eviction():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE)
    later = msgspec.structs.replace(cluster.now, wall=cluster.now.wall + timedelta(hours=1))
    plan = node_lifecycle.decide(cluster.view, Key("Node", "", "n1"), later, cluster.judge)
    assert plan.writes == ()


def test_not_ready_node_is_tainted_and_its_pods_terminate_gracefully():
    cluster = Cluster("n1", "n2")
    cluster.run_pod("a", "n1")
    sick = tuple(
        msgspec.structs.replace(each, status="False", reason="RuntimeDown")
        for each in cluster.get(Node, "n1", "").status.conditions
    )
    cluster.change(cluster.get(Node, "n1", ""), status={"conditions": sick})
    cluster.pass_time(1)
    assert cluster.taints("n1") == {(NOT_READY_TAINT, "NoSchedule"), (NOT_READY_TAINT, "NoExecute")}
    cluster.pass_time(limits.NOT_READY_EVICTION_SECONDS - 2)
    assert cluster.get(Pod, "a").metadata.deletion_timestamp is None, "its node lives, and so does it"
    cluster.pass_time(2)
    assert cluster.get(Pod, "a").metadata.deletion_timestamp is not None


@pytest.mark.parametrize(
    ("states", "kept"),
    [
        ("N", "N"),
        ("NN", "NN"),
        ("NR", "R"),
        ("NS", "NS"),
        ("NNR", "NNR"),
        ("NRR", "RR"),
        ("NNRR", "RR"),
        ("NNSRR", "NNSRR"),
        ("SSSRR", "SSSRR"),
        ("SSSRRR", "RRR"),
    ],
)
def test_nothing_is_evicted_while_all_or_most_nodes_are_unhealthy(states, kept):
    """One letter per node: Ready, NotReady by its own report, or Silent. They fail a few seconds apart."""
    names = [f"{state.lower()}{number}" for number, state in enumerate(states)]
    cluster = Cluster(*names)
    for name in names:
        cluster.run_pod(name, name, owner="")
    for name in names:
        if name.startswith("n"):
            cluster.report(name, Ready="False")
        elif name.startswith("s"):
            cluster.dead.add(name)
        cluster.pass_time(3 * LEASE)
    cluster.pass_time(limits.NOT_READY_EVICTION_SECONDS + 10)
    assert "".join(name[0].upper() for name in names if name in cluster.untouched_pods()) == kept


def test_eviction_timeout_restarts_after_a_mass_failure():
    cluster = Cluster("n1", "n2")
    cluster.run_pod("a", "n1")
    cluster.report("n1", Ready="False")
    cluster.pass_time(10)
    cluster.report("n2", Ready="False")
    cluster.pass_time(limits.NOT_READY_EVICTION_SECONDS)
    cluster.report("n2", Ready="True")
    cluster.pass_time(limits.NOT_READY_EVICTION_SECONDS - 1)
    assert cluster.untouched_pods() == {"a"}
    cluster.pass_time(3)
    assert cluster.untouched_pods() == set()


def test_fencing_evicts_during_a_mass_failure():
    cluster = Cluster("n1")
    ordered_pod(cluster, "db-0", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(60)
    assert cluster.untouched_pods() == {"db-0"}
    fenced = cluster.get(Node, "n1", "")
    cluster.change(fenced, spec={"taints": (*fenced.spec.taints, Taint(key=OUT_OF_SERVICE_TAINT, effect="NoExecute"))})
    cluster.pass_time(1)
    assert cluster.get(Pod, "db-0") is None


def test_a_node_with_a_slow_runtime_gets_no_new_pods_and_keeps_its_own():
    cluster = Cluster("n1", "n2", "n3")
    cluster.run_pod("a", "n1")
    cluster.report("n1", Ready="False", RuntimeReady="False")
    cluster.pass_time(1)
    cluster.report("n1", Ready="True", RuntimeReady="False")
    cluster.pass_time(limits.NOT_READY_EVICTION_SECONDS + 10)
    assert cluster.taints("n1") == {(NOT_READY_TAINT, "NoSchedule")}
    assert cluster.untouched_pods() == {"a"}
    cluster.report("n1", Ready="True", RuntimeReady="True")
    cluster.pass_time(1)
    assert cluster.taints("n1") == set()


@pytest.mark.conformance("Pod Eviction, Toleration limits")
def test_user_taint_evicts_pods_that_do_not_tolerate_it():
    cluster = Cluster("n1", "n2")
    cluster.run_pod("a", "n1")
    cluster.run_pod("b", "n1", Toleration(key="repair", operator="Exists", toleration_seconds=30))
    cluster.run_pod("c", "n1", Toleration(operator="Exists"))
    repair = (Taint(key="repair", effect="NoExecute"), Taint(key="other", effect="NoSchedule"))
    cluster.change(cluster.get(Node, "n1", ""), spec={"taints": repair})
    cluster.pass_time(2)

    def ending():
        return [each.metadata.name for each in cluster.list(Pod) if each.metadata.deletion_timestamp]

    assert ending() == ["a"]
    cluster.pass_time(30)
    assert ending() == ["a", "b"]


@pytest.mark.conformance("Taint, Pod Eviction on taint removal")
def test_taint_removed_in_time_evicts_nothing():
    cluster = Cluster("n1", "n2")
    cluster.run_pod("a", "n1", Toleration(key="repair", operator="Exists", toleration_seconds=30))
    for taints, seconds in (((Taint(key="repair", effect="NoExecute"),), 20), ((), 60)):
        cluster.change(cluster.get(Node, "n1", ""), spec={"taints": taints})
        cluster.pass_time(seconds)
    assert cluster.get(Pod, "a").metadata.deletion_timestamp is None


def test_pods_of_a_deleted_node_are_removed_after_a_lease():
    cluster = Cluster("n1", "n2")
    cluster.run_pod("a", "n1")
    cluster.pass_time(1)
    cluster.remove(cluster.get(Node, "n1", ""))
    cluster.pass_time(LEASE - 1)
    assert cluster.get(Pod, "a") is not None
    cluster.pass_time(1)
    assert cluster.get(Pod, "a") is None


def test_node_is_requeued_for_the_expiry_of_its_lease():
    cluster = Cluster("n1", "n2")
    cluster.pass_time(1)
    plan = node_lifecycle.decide(cluster.view, Key("Node", "", "n1"), cluster.now, cluster.judge)
    assert plan.wake_at == cluster.now.wall + timedelta(seconds=LEASE)


def ordered_pod(cluster: Cluster, name: str, on: str) -> Pod:
    """Create a running pod that belongs to a StatefulSet."""
    owner = OwnerReference(api_version="apps/v1", kind="StatefulSet", name="db", uid="u-db", controller=True)
    created = cluster.put(pod(name, on=on, owner_references=(owner,)))
    return cluster.set_ready(created)


def test_a_pod_of_a_stateful_set_keeps_its_name_until_its_silent_node_is_fenced():
    cluster = Cluster("n1", "n2", "n3")
    ordered_pod(cluster, "db-0", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + EVICTION + 600)
    kept = cluster.get(Pod, "db-0")
    assert kept is not None and kept.metadata.deletion_timestamp is not None
    revision = cluster.state.revision
    cluster.pass_time(60)
    assert cluster.state.revision == revision  # the deletion is requested once, not every second
    fenced = cluster.get(Node, "n1", "")
    taint = Taint(key=OUT_OF_SERVICE_TAINT, value="nodeshutdown", effect="NoExecute")
    cluster.change(fenced, spec={"taints": (*fenced.spec.taints, taint)})
    cluster.pass_time(1)
    assert cluster.get(Pod, "db-0") is None


def test_deleting_a_node_removes_its_stateful_set_pods():
    cluster = Cluster("n1", "n2", "n3")
    ordered_pod(cluster, "db-0", "n1")
    cluster.dead = {"n1"}
    cluster.pass_time(LEASE + EVICTION + 1)
    cluster.remove(cluster.get(Node, "n1", ""))
    cluster.pass_time(LEASE + 1)
    assert cluster.get(Pod, "db-0") is None


def test_fencing_a_live_node_evicts_its_pods_gracefully():
    cluster = Cluster("n1", "n2", "n3")
    ordered_pod(cluster, "db-0", "n1")
    taint = Taint(key=OUT_OF_SERVICE_TAINT, value="nodeshutdown", effect="NoExecute")
    cluster.change(cluster.get(Node, "n1", ""), spec={"taints": (taint,)})
    cluster.pass_time(2)
    assert cluster.get(Pod, "db-0").metadata.deletion_timestamp is not None


MINUTE, PATIENT = limits.ANSWERING_EVICTION_SECONDS, limits.PATIENT_EVICTION_SECONDS
LINK_UP, LINK_LOST = CopyReport(epoch=5, disk="UpToDate", is_connected=True), CopyReport(epoch=5, disk="UpToDate")


@pytest.mark.parametrize(
    ("host", "report", "state", "owner", "claims", "delay"),
    [
        ("answers", LINK_LOST, "Protected", "StatefulSet", "data", EVICTION),
        ("answers", LINK_LOST, "Protected", "ReplicaSet", "data nas", EVICTION),
        ("answers", LINK_UP, "Protected", "StatefulSet", "data", MINUTE),
        ("answers", CopyReport(epoch=4, disk="UpToDate"), "Protected", "StatefulSet", "data", MINUTE),
        ("answers", CopyReport(epoch=5, disk="Outdated"), "Protected", "StatefulSet", "data", MINUTE),
        ("answers", LINK_LOST, "Degraded", "StatefulSet", "data", MINUTE),
        ("answers", LINK_LOST, "Protected", "StatefulSet", "data nas", MINUTE),
        ("answers", LINK_LOST, "Protected", "ReplicaSet", "data local", MINUTE),
        ("answers", LINK_LOST, "Protected", "", "data", PATIENT),
        ("blackout", LINK_LOST, "Protected", "StatefulSet", "data", MINUTE),
        ("blackout", LINK_UP, "Protected", "StatefulSet", "data", MINUTE),
        ("blackout", LINK_LOST, "Degraded", "StatefulSet", "data", PATIENT),
        ("blackout of both", LINK_LOST, "Protected", "StatefulSet", "data", PATIENT),
        ("site lost", LINK_LOST, "Protected", "StatefulSet", "data", MINUTE),
        ("site lost", LINK_UP, "Protected", "StatefulSet", "data", PATIENT),
    ],
)
def test_pod_with_a_replicated_volume_waits_less_only_if_the_other_copy_can_take_over(
    host, report, state, owner, claims, delay
):
    cluster = Cluster("w1", "w2", "w3", "w4", "w5")
    claim, volume = claimed()
    owners = [{"kind": owner, "name": "db", "uid": "d", "controller": True}] if owner else []
    db = user(*claims.split(), metadata={"ownerReferences": owners}, nodeName="w1", status={"phase": "Running"})
    db = msgspec.structs.replace(db, spec=with_default_tolerations(db.spec, EVICTION))
    for each in (claim, with_reports(in_state(volume, state), {"w2": report}), *claimed("local"), db):
        cluster.put(each)
    cluster.dead = {"w1", "w2"} if host == "blackout of both" else {"w1"}
    cluster.answering = cluster.dead if host == "answers" else set()
    cluster.booting = cluster.dead if host.startswith("blackout") else set()
    cluster.site_lost_at = cluster.seconds + 1 if host == "site lost" else -math.inf
    cluster.pass_time(LEASE + delay - 1)
    assert cluster.untouched_pods() == {"db"}
    cluster.pass_time(1)
    assert cluster.untouched_pods() == set()


@pytest.mark.parametrize(("nodes", "seconds"), [(50, 1), (1_000, 10)])
def test_large_cluster_polls_less_often_during_a_mass_failure(nodes, seconds):
    cluster = Cluster(*(f"n{number}" for number in range(nodes)))
    cluster.run_pod("a", "n0")
    cluster.seen = {each.metadata.name: cluster.seconds for each in cluster.list(Node)}
    for _ in range(2):
        cluster.seconds += 120
        plan = cluster.step(node_lifecycle.decide, Key("Node", "", "n0"), cluster.judge)
    assert cluster.untouched_pods() == {"a"}
    assert (plan.wake_at - cluster.now.wall).total_seconds() == seconds
