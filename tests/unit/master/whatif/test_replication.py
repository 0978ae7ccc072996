"""Tests of what whatif predicts for replicated volumes."""

import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.api.storage.replication import REPLICATION_FEATURE, CopyReport, read_status, with_reports
from orchestr8.api.storage.volume import PersistentVolume
from tests.support.apiserver import samples
from tests.support.volumes.replicated_states import in_state

CLAIM = "Claim default/data-db-0"
FEATURES = (*VolumeLayout(fs_type=BTRFS, size_bytes=1).features, REPLICATION_FEATURE)


@pytest.fixture(autouse=True)
def clock_that_also_ticks(autojump_clock):
    """Let a trial that never settles reach its time limit, instead of hanging the test."""
    autojump_clock.rate = 1


async def database(live, state="Protected"):
    """Run a StatefulSet pod on w1, whose volume has its second copy on w2. w3 to w5 have no DRBD."""
    live.add_nodes("w1", "w2", "w3", "w4", "w5")
    enable(live, "w1")
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "disk", "resources": {"requests": {"storage": "1Gi"}}}
    document = samples.deployment("db", 1) | {"kind": "StatefulSet"}
    document["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": spec}]
    await live.create(document)
    enable(live, "w2")
    (volume,) = live.store.view().list(PersistentVolume)
    is_connected, peer_disk = state != "Degraded", "UpToDate" if state == "Protected" else "Inconsistent"
    report = CopyReport(epoch=5, disk="UpToDate", is_connected=is_connected, peer_disk=peer_disk, is_mounted=True)
    live.store.put(with_reports(in_state(volume, state), {"w1": report}))
    await live.rest()
    assert read_status(live.store.view().list(PersistentVolume)[0]).state == state


def enable(live, name):
    node = live.store.view().get(Node, "", name)
    allocatable = {**node.status.allocatable, "ephemeral-storage": "10Gi"}
    live.store.put(change(node, status=change(node.status, declared_features=FEATURES, allocatable=allocatable)))


def fates(outcome):
    return [(each["fate"], each["node"]) for each in outcome["pods"]]


@pytest.mark.parametrize(
    ("state", "lost", "pods", "note"),
    [
        ("Protected", "w1", [("moves", "w2")], "would fail over from node w1 to node w2, where its pods would run,"),
        ("Protected", "w2", [], "would keep running on node w1 and be Degraded"),
        ("Protected", "w1 w2", [("stays", "")], "would wait, because both of its copies, on w1 and w2, would be lost"),
        ("Protected", "w2 m1", [], "would wait, because only a quorum of masters can let one copy write alone"),
        (
            "Rebuilding",
            "w1",
            [("stays", "")],
            "would wait, because node w1 has its only current copy; it has no backup",
        ),
    ],
)
async def test_loss_of_a_copy(live, autojump_clock, state, lost, pods, note):
    await database(live, state)
    outcome = await live.whatif("lose", nodes=lost.split())
    assert fates(outcome) == pods
    (found,) = [each for each in outcome["notes"] if each.startswith(CLAIM)]
    assert found.startswith(f"{CLAIM} {note}")
    assert ("1 replicated volume would be unavailable" in outcome["summary"]) == outcome["harmful"] == ("wait" in note)
    assert "fence" not in str(outcome)


@pytest.mark.parametrize(
    ("state", "node", "pods", "note"),
    [
        ("Protected", "w1", [("moves", "w2")], "would move with its pods from node w1 to node w2"),
        ("Protected", "w2", [], "keeps a copy on node w2, and would be Degraded while that node is down"),
        ("Rebuilding", "w1", [("moves", "w2")], "would delay the drain until it is Protected; it is Rebuilding"),
        ("Degraded", "w1", [("stays", "")], "would block the drain until it is Protected; it is Degraded"),
    ],
)
async def test_drain_of_a_copy(live, autojump_clock, state, node, pods, note):
    await database(live, state)
    outcome = await live.whatif("drain", nodes=[node])
    assert (fates(outcome), outcome["harmful"]) == (pods, state == "Degraded")
    assert outcome["notes"][0].startswith(f"{CLAIM} {note}")


async def test_drain_that_ignores_replication_leaves_the_pod_without_a_node(live, autojump_clock):
    await database(live, "Rebuilding")
    assert fates(await live.whatif("drain", nodes=["w1"], ignoreReplication=True)) == [("waits", "")]
