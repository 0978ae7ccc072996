"""Tests of how masters grant, attach and release CSI volumes, and record a node's drivers."""

from __future__ import annotations

import contextlib
import random

import pytest

from orchestr8.api.cluster.node import Node, NodeCondition, Taint
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod, Volume
from orchestr8.api.storage.attachment import VolumeAttachment
from orchestr8.api.storage.csi import CSIDriver, CSIDriverSpec, CSINode
from orchestr8.api.storage.volume import PersistentVolume, PersistentVolumeSpec
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.errors import Conflict, Forbidden, Orchestr8Error
from orchestr8.master.nodes.csi_grants import decide_grant
from orchestr8.master.nodes.csi_reports import decide_report
from orchestr8.master.state.batches import transaction
from orchestr8.master.storage.provisioning import attachments
from orchestr8.master.volume_rules.matching import claim_reference
from orchestr8.master.whatif.volumes import lost_volume_notes
from orchestr8.rpc.methods.csi import CsiReport, DriverReport, VolumeRequest
from orchestr8.store.command import Key
from tests.support.controllers.cluster import node
from tests.support.volumes.objects import claim, pod
from tests.support.volumes.world import world

DRIVER, NODES = "csi.example.com", ("w1", "w2", "w3")
UNIQUE_NAME = f"kubernetes.io/csi/{DRIVER}^disk"
ALL = Key("VolumeAttachment", "", "")


def cluster(*, attaches=True, mode="ReadWriteOnce", lifecycle=("Persistent",)):
    driver = CSIDriver(
        metadata=ObjectMeta(name=DRIVER), spec=CSIDriverSpec(attach_required=attaches, volume_lifecycle_modes=lifecycle)
    )
    made = world(driver, *map(node, NODES), *(CSINode(metadata=ObjectMeta(name=name)) for name in NODES))
    data = made.change(made.put(claim()), spec={"volume_name": "pv"})
    spec = PersistentVolumeSpec(
        access_modes=tuple(mode.split()),
        claim_ref=claim_reference(data),
        csi={"driver": DRIVER, "volumeHandle": "disk"},
    )
    made.put(PersistentVolume(metadata=ObjectMeta(name="pv"), spec=spec))
    return made


def grant(made, user, on=""):
    return decide_grant(
        made.view, on or user.spec.node_name, VolumeRequest("default", user.metadata.name, user.metadata.uid, "v0")
    )


def commit(made, decided):
    if decided[1] is not None:
        made.apply(transaction("", [decided[1]]))
    return decided[0]


def attach(made):
    made.settle(attachments.decide, ALL)
    return [made.change(each, status={"attached": True}).spec.node_name for each in made.list(VolumeAttachment)]


@pytest.mark.parametrize("attaches", [True, False])
def test_only_one_node_mounts_a_volume_however_decisions_and_commits_interleave(attaches):
    rng, made = random.Random(1), cluster(attaches=attaches)
    mounted, decided, plans, handovers = set(), {}, [], 0
    for _ in range(4_000):
        name, action = rng.choice(NODES), rng.choice(("pod", "decide", "commit", "unmount", "plan", "apply", "attach"))
        user = made.get(Pod, name)
        with contextlib.suppress(Orchestr8Error):
            if action == "pod":
                made.remove(user) if user else made.put(pod(name, "data", on=name))
            elif action == "decide" and user:
                decided[name] = grant(made, user)
            elif action == "commit" and name in decided:
                commit(made, decided.pop(name))
                handovers += name not in mounted
                mounted.add(name)
            elif action == "unmount" and name not in decided:
                mounted.discard(name)
                commit(made, decide_report(made.view, name, CsiReport((), ())))
            elif action == "plan":
                plans = [attachments.decide(made.view, ALL, made.now)]
            elif action == "apply" and plans:
                made.step(lambda *_, pending=plans: pending.pop(), ALL)
            elif action == "attach":
                for each in made.list(VolumeAttachment):
                    made.change(each, status={"attached": True})
        attached = {each.spec.node_name for each in made.list(VolumeAttachment)}
        assert len(mounted) <= 1 and len(attached) <= 1
        assert mounted <= attached or not attaches
    assert handovers >= 10


def test_detach_that_was_decided_before_a_grant_does_not_commit():
    made = cluster()
    first = made.put(pod("first", "data", on="w1"))
    attach(made)
    made.settle(attachments.decide, ALL)
    made.remove(first)
    detach = attachments.decide(made.view, ALL, made.now)
    commit(made, grant(made, made.put(pod("second", "data", on="w1"))))
    with pytest.raises(Conflict):
        made.step(lambda *_: detach, ALL)


@pytest.mark.parametrize(
    ("ready", "is_tainted", "attached_to"),
    [
        ("Unknown", False, "w1"),
        ("True", True, "w1"),
        ("False", True, "w1"),
        ("Unknown", True, "w2"),
        (None, False, "w2"),
    ],
)
def test_volume_is_detached_by_force_only_from_a_silent_fenced_node_or_a_deleted_one(ready, is_tainted, attached_to):
    made = cluster()
    old = made.put(pod("old", "data", on="w1"))
    attach(made)
    commit(made, grant(made, old))
    made.remove(old)
    made.put(pod("new", "data", on="w2"))
    if ready is None:
        made.remove(node("w1"))
    else:
        taints = (Taint(key=OUT_OF_SERVICE_TAINT, effect="NoExecute"),) * is_tainted
        made.change(
            node("w1"), spec={"taints": taints}, status={"conditions": (NodeCondition(type="Ready", status=ready),)}
        )
    made.seconds += 86_400
    assert attach(made) == [attached_to]


@pytest.mark.parametrize(("mode", "count"), [("ReadWriteOnce", 1), ("ReadWriteMany", 0)])
def test_what_if_says_that_a_lost_node_must_be_fenced(mode, count):
    made = cluster(mode=mode)
    made.put(pod("web", "data", on="w1"))
    note = "Pods that use these CSI claims wait until you run `orchestr8 node fence w1`: default/data"
    assert lost_volume_notes(made.view, ["w1"], lambda *key: True, made.now.wall) == [note] * count


def test_shared_volume_is_granted_to_every_node_with_a_pod():
    made = cluster(mode="ReadWriteMany")
    users = [made.put(pod(name, "data", on=name)) for name in NODES]
    attach(made)
    for user in users:
        commit(made, grant(made, user))
    assert [each.status.volumes_in_use for each in made.list(Node)] == [(UNIQUE_NAME,)] * 3


def test_read_only_many_does_not_admit_a_second_writer():
    made = cluster(attaches=False, mode="ReadWriteOnce ReadOnlyMany")
    commit(made, grant(made, made.put(pod("first", "data", on="w1"))))
    with pytest.raises(Forbidden, match="Multi-Attach error"):
        grant(made, made.put(pod("second", "data", on="w2")))


def test_node_gets_no_grant_for_another_nodes_pod_or_through_a_claim_that_only_names_the_volume():
    made = cluster(attaches=False)
    with pytest.raises(Forbidden, match="is not bound to node w2"):
        grant(made, made.put(pod("web", "data", on="w1")), on="w2")
    made.change(made.put(claim("other")), spec={"volume_name": "pv"})
    with pytest.raises(Forbidden, match="is not bound to a CSI volume"):
        grant(made, made.put(pod("other", "other", on="w1")))


def test_inline_volume_needs_the_drivers_consent_and_reads_only_its_own_namespaces_secret():
    def request(made):
        source = {"driver": DRIVER, "nodePublishSecretRef": {"name": "key", "namespace": "kube-system"}}
        for namespace in ("default", "kube-system"):
            made.put(Secret(metadata=ObjectMeta(name="key", namespace=namespace), data={"of": namespace.encode()}))
        return grant(
            made, made.change(made.put(pod("web", on="w1")), spec={"volumes": (Volume(name="v0", csi=source),)})
        )[0]

    assert request(cluster(lifecycle=("Ephemeral",))).publish_secrets == {"of": "default"}
    with pytest.raises(Forbidden, match="list Ephemeral"):
        request(cluster())


@pytest.mark.parametrize(
    ("node_id", "topology", "why"),
    [
        ("", {}, "nodeID: Required"),
        ("id", {"example.com/rack": "2"}, "the node has the label example.com/rack=1"),
        ("id", {"node-restriction.kubernetes.io/trusted": "yes"}, "may not set the label"),
        ("id", {"zone": "not valid"}, "not a valid label"),
    ],
)
def test_rejected_driver_changes_nothing_and_leaves_other_drivers_registered(node_id, topology, why):
    made = cluster()
    drivers = (
        DriverReport("a.example.com", "id", 0, {"example.com/rack": "1"}),
        DriverReport(DRIVER, node_id, 0, topology),
    )
    assert why in commit(made, decide_report(made.view, "w1", CsiReport(drivers, ()))).rejected[DRIVER]
    assert made.get(Node, "w1", "").metadata.labels == {"example.com/rack": "1"}
    assert [each.name for each in made.get(CSINode, "w1", "").spec.drivers] == ["a.example.com"]
