"""Tests of the RPC methods that workers call on a master, over a real in-memory connection."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeCondition, NodeSpec, NodeStatus, NodeSystemInfo, Taint
from orchestr8.api.core.events import Event, EventReport, EventSubject, PurgedData
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Container, Pod, PodSpec
from orchestr8.api.pods.status import PodCondition, PodStatus
from orchestr8.api.storage.volume import STALE_ON, PersistentVolume
from orchestr8.errors import BadRequest, Forbidden, Invalid, NotFound, Orchestr8Error, OutcomeUnknown, Unavailable
from orchestr8.master.nodes import assignments, reports
from orchestr8.rpc.connection import connect
from tests.support.errors import Bug
from tests.support.nodes.fakes import Masters, master_peer, masters
from tests.support.nodes.service import NOON, register, sent_node, status
from tests.support.volumes import objects


def of_machine(machine_id: str) -> Node:
    sent = sent_node("w1")
    status = msgspec.structs.replace(sent.status, node_info=NodeSystemInfo(machine_id=machine_id))
    return msgspec.structs.replace(sent, status=status)


def pod(name: str, node: str | None = "w1", **meta: Any) -> Pod:
    return Pod(
        metadata=ObjectMeta(name=name, namespace="default", uid=f"uid-{name}", **meta),
        spec=PodSpec(node_name=node, containers=(Container(name="a", image="web"),)),
        status=PodStatus(phase="Pending", conditions=(PodCondition(type="PodScheduled", status="True"),)),
    )


DEFAULT = Namespace(metadata=ObjectMeta(name="default"))


def get(made: Masters, cls: type, name: str, namespace: str = "default") -> Any:
    return made.store.view().get(cls, namespace, name)


async def test_a_worker_older_than_the_previous_release_cannot_register(autojump_clock: trio.abc.Clock) -> None:
    def running(version: str) -> Node:
        sent = sent_node("w1")
        status = msgspec.structs.replace(sent.status, node_info=NodeSystemInfo(kubelet_version=f"v{version}"))
        return msgspec.structs.replace(sent, status=status)

    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        with pytest.raises(Forbidden, match=r"w1 runs 0\.2\.0, .* upgrade every host to 0\.3\.0 first"):
            await register(worker, running("0.2.0"))
        assert get(made, Node, "w1", "") is None
        await register(worker, running("0.3.0+20270104190104.ge66592f1"))


async def test_registration_creates_the_node(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        answer = await register(worker)
        assert answer == {
            "history": {"epoch": 0, "cluster": ""},
            "pod_cidr": "",
            "service_cidr": "10.96.0.0/16",
            "heartbeat_seconds": 1.0,
            "may_pin_sandboxes": True,
            "masters": ["m1:7443"],
        }
        node = get(made, Node, "w1", "")
        assert node.metadata.uid and node.metadata.creation_timestamp
        assert node.metadata.labels == {
            "kubernetes.io/hostname": "w1",
            "kubernetes.io/os": "linux",
            "kubernetes.io/arch": "amd64",
            "beta.kubernetes.io/os": "linux",
            "beta.kubernetes.io/arch": "amd64",
        }
        assert node.status.allocatable["memory"] == "7Gi"
        assert node.status.conditions[0].status == "True"


async def test_unchanged_registration_writes_nothing(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        revision = made.store.revision
        await register(worker)
        assert made.store.revision == revision


async def test_registration_preserves_fields_set_by_users_and_controllers(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        node = get(made, Node, "w1", "")
        taint = Taint(key="gpu", effect="NoSchedule")
        spec = NodeSpec(unschedulable=True, taints=(taint,), pod_cidr="10.244.3.0/24")
        labels = {**node.metadata.labels, "disk": "ssd"}
        made.store.put(msgspec.structs.replace(with_metadata(node, labels=labels), spec=spec))
        answer = await register(worker, sent_node("w1", disk="hdd"))
        node = get(made, Node, "w1", "")
        assert node.spec == spec
        assert node.metadata.labels["disk"] == "ssd"
        assert answer["pod_cidr"] == "10.244.3.0/24"


async def test_leave_deletes_the_node_only_if_the_machine_id_matches(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker, of_machine("new"))
        await worker.call("node.leave", {"machine_id": "old"})
        assert get(made, Node, "w1", "") is not None
        for _ in range(2):
            await worker.call("node.leave", {"machine_id": "new"})
            assert get(made, Node, "w1", "") is None
        held = with_metadata(of_machine("new"), finalizers=("example.com/wait",))
        made.store.put(held)
        await worker.call("node.leave", {"machine_id": "new"})
        assert get(made, Node, "w1", "").metadata.deletion_timestamp is not None


async def test_node_cannot_set_restricted_labels(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        labels = {"node-restriction.kubernetes.io/secure": "yes", "topology.kubernetes.io/zone": "z1", "rack": "7"}
        await register(worker, sent_node("w1", **labels))
        stored_labels = get(made, Node, "w1", "").metadata.labels
        assert "node-restriction.kubernetes.io/secure" not in stored_labels
        assert (stored_labels["topology.kubernetes.io/zone"], stored_labels["rack"]) == ("z1", "7")


async def test_a_node_may_not_register_under_another_name(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        with pytest.raises(Forbidden, match="certificate belongs to node w1"):
            await register(worker, sent_node("w2"))
        assert get(made, Node, "w2", "") is None


async def test_invalid_quantity_is_rejected_with_the_field_name(autojump_clock: trio.abc.Clock) -> None:
    node = sent_node("w1")
    bad = msgspec.structs.replace(node, status=msgspec.structs.replace(node.status, capacity={"cpu": "many"}))
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        with pytest.raises(Invalid) as refused:
            await register(worker, bad)
        assert refused.value.causes[0].field == "status.capacity[cpu]"
        assert made.store.revision == 0


@pytest.mark.parametrize("method", ["node.heartbeat", "node.status", "node.events"])
async def test_a_node_must_register_before_anything_else(method: str, autojump_clock: trio.abc.Clock) -> None:
    params = {"node.heartbeat": {"boot_id": "b", "sequence": 1}}.get(method, {})
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        with pytest.raises(NotFound, match="register first"):
            await worker.call(method, params)


async def test_master_cannot_register_as_a_node(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, connect(made.network.of(master_peer("m2")), "m1:7443") as other:
        with pytest.raises(Forbidden):
            await register(other)


async def test_worker_cannot_call_master_methods(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        with pytest.raises(Forbidden):
            await worker.call("master.nodes", {"master": "m2", "ages": {"w9": 0.0}})


async def test_parameter_type_errors_name_the_field(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        with pytest.raises(BadRequest, match=r"pods\[0\]"):
            await worker.call("node.status", {"pods": [{"namespace": 5}]})


async def test_a_heartbeat_is_remembered_and_writes_nothing(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        revision = made.store.revision
        await trio.sleep(3)
        await worker.call("node.heartbeat", {"boot_id": "b1", "sequence": 3})
        assert made.nodes["m1"].heartbeats.last_seen("w1") == trio.current_time()
        assert made.store.revision == revision


async def test_statuses_of_own_pods_are_written_in_one_transaction(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"), pod("b"))
        before = len(made.store.proposals)
        statuses = [status(name, phase="Running", pod_ip=f"10.244.1.{i}") for i, name in enumerate("ab")]
        assert await worker.call("node.status", {"pods": statuses}) == {"refused": []}
        assert len(made.store.proposals) == before + 1
        assert [get(made, Pod, name).status.phase for name in "ab"] == ["Running", "Running"]
        assert get(made, Pod, "a").status.conditions[0].type == "PodScheduled"


async def test_pod_conditions_of_other_writers_are_preserved(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        gate, removed = "example.com/gate", "example.com/removed"
        made.store.put(pod("a"))
        there = get(made, Pod, "a")
        conditions = (*there.status.conditions, PodCondition(type=gate, status="True"))
        made.store.put(msgspec.structs.replace(there, status=PodStatus(phase="Pending", conditions=conditions)))
        output = [PodCondition(type=type_, status="False") for type_ in (gate, removed, "PodScheduled", "Ready")]
        await worker.call("node.status", {"pods": [status("a", phase="Running", conditions=tuple(output))]})
        by_type = {each.type: each.status for each in get(made, Pod, "a").status.conditions}
        assert by_type == {"PodScheduled": "True", gate: "True", "Ready": "False"}


async def test_unchanged_status_writes_nothing(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"))
        await worker.call("node.status", {"pods": [status("a", phase="Running")]})
        revision = made.store.revision
        await worker.call("node.status", {"pods": [status("a", phase="Running")]})
        assert made.store.revision == revision


@pytest.mark.parametrize(
    ("report", "code"),
    [
        (status("elsewhere", phase="Running"), "Forbidden"),
        (status("unbound", phase="Running"), "Forbidden"),
        (status("a", uid="an-older-one", phase="Running"), "NotFound"),
        (status("nothing", phase="Running"), "NotFound"),
        (status("done", phase="Running"), "Conflict"),
        ({**status("a"), "status": b"[1]"}, "Invalid"),
        ({**status("a"), "status": b"[" * 100_000}, "Invalid"),
    ],
)
async def test_invalid_pod_report_is_rejected_and_the_rest_are_applied(
    report: dict[str, Any], code: str, autojump_clock: trio.abc.Clock
) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        done = msgspec.structs.replace(pod("done"), status=PodStatus(phase="Failed"))
        made.store.put(pod("a"), pod("good"), pod("elsewhere", "w2"), pod("unbound", None), done)
        answer = await worker.call("node.status", {"pods": [report, status("good", phase="Running")]})
        assert [refused["code"] for refused in answer["refused"]] == [code]
        assert get(made, Pod, "good").status.phase == "Running"


@pytest.mark.parametrize(
    ("final", "late"), [("Succeeded", "Running"), ("Succeeded", "Failed"), ("Failed", "Succeeded")]
)
async def test_a_late_report_cannot_change_a_final_phase(autojump_clock: trio.abc.Clock, final: str, late: str) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"))
        await worker.call("node.status", {"pods": [status("a", phase=final)]})
        answer = await worker.call("node.status", {"pods": [status("a", phase=late)]})
        assert [refused["code"] for refused in answer["refused"]] == ["Conflict"]
        assert get(made, Pod, "a").status.phase == final


async def test_status_write_is_retried_after_a_conflict(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"), pod("b"))
        edits = iter(range(4))

        def edit() -> None:
            if next(edits, None) is not None:
                made.store.put(with_metadata(get(made, Pod, "a"), annotations={"at": str(made.store.revision)}))

        made.store.before_apply = edit
        both = [status("a", phase="Running"), status("b", phase="Running")]
        assert await worker.call("node.status", {"pods": both}) == {"refused": []}
        assert [get(made, Pod, name).status.phase for name in "ab"] == ["Running", "Running"]
        assert get(made, Pod, "a").metadata.annotations


async def test_constantly_conflicting_pod_does_not_block_the_rest(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"), pod("b"))

        def edit() -> None:
            made.store.put(with_metadata(get(made, Pod, "a"), annotations={"at": str(made.store.revision)}))

        made.store.before_apply = edit
        answer = await worker.call(
            "node.status", {"pods": [status("a", phase="Running"), status("b", phase="Running")]}
        )
        assert [(each["uid"], each["code"]) for each in answer["refused"]] == [("uid-a", "Conflict")]
        assert get(made, Pod, "b").status.phase == "Running"


async def test_unknown_outcome_is_returned_to_the_worker_and_can_be_retried(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"))
        made.store.failures = [OutcomeUnknown("the leader is gone")]
        with pytest.raises(OutcomeUnknown):
            await worker.call("node.status", {"pods": [status("a", phase="Running")]})
        assert await worker.call("node.status", {"pods": [status("a", phase="Running")]}) == {"refused": []}


async def test_a_finished_deleted_pod_is_removed(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a", deletion_timestamp=NOON, deletion_grace_period_seconds=30))
        finished = {"namespace": "default", "name": "a", "uid": "uid-a"}
        assert await worker.call("node.status", {"finished": [finished]}) == {"refused": []}
        assert get(made, Pod, "a") is None
        assert await worker.call("node.status", {"finished": [finished]}) == {"refused": []}


async def test_node_can_finish_only_its_own_terminating_pods(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(pod("a"), pod("b", "w2", deletion_timestamp=NOON))
        finished = [{"namespace": "default", "name": name, "uid": f"uid-{name}"} for name in "ab"]
        answer = await worker.call("node.status", {"finished": finished})
        assert [each["code"] for each in answer["refused"]] == ["Conflict", "Forbidden"]
        assert get(made, Pod, "a") is not None and get(made, Pod, "b") is not None


async def test_a_finalizer_keeps_a_finished_pod_without_a_grace_period(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        held = pod("a", deletion_timestamp=NOON, deletion_grace_period_seconds=30, finalizers=("example.com/hold",))
        made.store.put(held)
        await worker.call("node.status", {"finished": [{"namespace": "default", "name": "a", "uid": "uid-a"}]})
        assert get(made, Pod, "a").metadata.deletion_grace_period_seconds == 0


async def test_a_node_reports_its_own_status_and_keeps_conditions_of_others(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        node = get(made, Node, "w1", "")
        foreign = NodeCondition(type="NetworkUnavailable", status="False")
        conditions = (*node.status.conditions, foreign)
        made.store.put(
            msgspec.structs.replace(node, status=msgspec.structs.replace(node.status, conditions=conditions))
        )
        sent = NodeStatus(capacity={"cpu": "8"}, conditions=(NodeCondition(type="Ready", status="False"),))
        await worker.call("node.status", {"node_status": msgspec.json.encode(sent)})
        now = get(made, Node, "w1", "").status
        assert now.capacity == {"cpu": "8"}
        assert {c.type: c.status for c in now.conditions} == {"Ready": "False", "NetworkUnavailable": "False"}


async def test_repeated_event_increments_the_count(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(DEFAULT, pod("a"))
        regarding = {
            "kind": "Pod",
            "namespace": "default",
            "name": "a",
            "uid": "uid-a",
            "fieldPath": "spec.containers{a}",
        }
        output = {"regarding": regarding, "type": "Normal", "reason": "Pulled", "message": "in 0.2 s"}
        for _ in range(2):
            await worker.call("node.events", {"events": [output]})
        (event,) = made.store.view().list(Event)
        assert (event.count, event.reason, event.involved_object.uid) == (2, "Pulled", "uid-a")
        assert event.involved_object.field_path == "spec.containers{a}"
        assert event.source is not None and event.source.host == "w1"


@pytest.mark.parametrize(
    "regarding",
    [
        {"kind": "Pod", "namespace": "default", "name": "b", "uid": "uid-b"},
        {"kind": "Node", "name": "w2"},
        {"kind": "Secret", "namespace": "default", "name": "s"},
    ],
)
async def test_events_about_foreign_objects_are_forbidden(
    regarding: dict[str, str], autojump_clock: trio.abc.Clock
) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        made.store.put(DEFAULT, pod("b", "w2"))
        with pytest.raises(Orchestr8Error) as refused:
            await worker.call(
                "node.events", {"events": [{"regarding": regarding, "type": "Normal", "reason": "X", "message": "y"}]}
            )
        assert refused.value.code == "Forbidden"
        assert made.store.view().list(Event) == []


async def test_node_can_report_a_failed_volume_directory_removal(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        for name, stale_on in (("moved", "w1"), ("of-another", "w2")):
            meta = ObjectMeta(name=name, uid=f"uid-{name}", annotations={STALE_ON: stale_on})
            made.store.put(DEFAULT, PersistentVolume(metadata=meta))
        regarding = [
            {"kind": "PersistentVolume", "name": name, "uid": f"uid-{name}"} for name in ("moved", "of-another")
        ]
        event = {"type": "Warning", "reason": "VolumeFailedDelete", "message": "Device or resource busy"}
        await worker.call("node.events", {"events": [{"regarding": each, **event} for each in regarding]})
        assert [event.involved_object.name for event in made.store.view().list(Event)] == ["moved"]


async def test_snapshot_that_a_node_deletes_leaves_an_event_and_is_audited(autojump_clock: trio.abc.Clock) -> None:
    audited = []
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        made.nodes["m1"].audit_purge = lambda *entry: audited.append(entry)
        await register(worker)
        made.store.put(DEFAULT, objects.node("w1"), with_metadata(objects.volume("pv", on="w1"), uid="uid-pv"))
        data, regarding = (
            PurgedData("snapshot", "a", "shop", "data"),
            EventSubject("PersistentVolume", "pv", uid="uid-pv"),
        )
        report = EventReport(regarding, "Normal", "SnapshotDeleted", "", data)
        await worker.call("node.events", {"events": [msgspec.to_builtins(report)]})
        assert [event.reason for event in made.store.view().list(Event)] == ["SnapshotDeleted"]
    assert audited == [(data, "system:node:w1")]


async def test_partitioned_master_rejects_new_registrations_immediately(
    autojump_clock: trio.abc.Clock,
) -> None:
    """The rejection must be immediate, or the node's lease would expire before it tried another master."""
    async with masters("m1", "m2", "m3") as made, made.worker("w1", "m1") as known, made.worker("w2", "m1") as new:
        await trio.sleep(limits.NODE_LEASE_SECONDS)
        await register(known)
        alone = [pair for other in ("m2", "m3") for pair in (("m1", f"{other}:7443"), (other, "m1:7443"))]
        await made.network.cut_off(*alone)
        await trio.sleep(limits.NODE_LEASE_SECONDS)
        await register(known)  # an unchanged registration needs no write
        with pytest.raises(Unavailable, match="connect to another one"):
            await register(new, sent_node("w2"))


async def test_exception_rejects_only_one_pods_status(autojump_clock, monkeypatch, unexpected_errors):
    Bug(monkeypatch, reports, "pod_status_step", "uid-bad")
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        made.store.put(DEFAULT, pod("bad"), pod("good"))
        await register(worker)
        answer = await worker.call("node.status", {"pods": [status(name, phase="Running") for name in ("bad", "good")]})
        assert [(each["uid"], each["code"]) for each in answer["refused"]] == [("uid-bad", "Internal")]
        assert get(made, Pod, "good").status.phase == "Running"
    assert unexpected_errors.take() == ["a node's report"]


async def test_exception_for_one_pod_does_not_stop_the_assignments(autojump_clock, monkeypatch, unexpected_errors):
    Bug(monkeypatch, assignments, "needed_objects", "uid-bad")
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        made.store.put(DEFAULT, pod("bad"), pod("good"))
        await register(worker)
        async with worker.stream("node.assignments", {}) as stream:
            assert [each["kind"] for each in (await stream.receive())["objects"]].count("Pod") == 2
    assert unexpected_errors.take() == ["the references of a pod"]
