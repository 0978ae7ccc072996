import json
from types import SimpleNamespace

import pytest

from orchestr8.cli.objects.change.data_loss import announce_deletion, announce_node_data, announce_scale_down
from orchestr8.cli.transport.cluster import ResourceRef
from orchestr8.errors import Forbidden
from tests.support.volumes.replicated_states import annotations as replication_annotations

KINDS = {"persistentvolumeclaims": "PersistentVolumeClaim", "persistentvolumes": "PersistentVolume", "nodes": "Node"}
READY = [{"type": "Ready", "status": "True"}]


def volume(claim, node, policy="Delete", backup=None):
    annotations = {"pv.kubernetes.io/provisioned-by": "orchestr8.io/local"}
    if backup:
        annotations["orchestr8.io/backup-status"] = json.dumps({"last": {"id": "1", "at": backup}})
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    spec = {
        "claimRef": {"namespace": "shop", "name": claim},
        "persistentVolumeReclaimPolicy": policy,
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }
    return {"metadata": {"name": f"pv-{claim}", "annotations": annotations}, "spec": spec, "status": {"phase": "Bound"}}


def replicated(state, nodes):
    document = volume("a", nodes.split()[0])
    document["metadata"]["annotations"] |= replication_annotations(state, nodes)
    return document


def cluster_with(*volumes, may_list_volumes=True, stateful_set=None):
    objects = {
        "PersistentVolume": volumes,
        "PersistentVolumeClaim": [{"metadata": {"name": each["spec"]["claimRef"]["name"]}} for each in volumes],
        "Node": [
            {"metadata": {"name": "new"}, "status": {"conditions": READY}},
            {"metadata": {"name": "old"}},
        ],
    }

    def list_objects(resource, namespace):
        if resource.kind == "PersistentVolume" and not may_list_volumes:
            raise Forbidden("not allowed")
        return objects[resource.kind]

    return SimpleNamespace(
        find=lambda name: SimpleNamespace(kind=KINDS[name]), list=list_objects, get=lambda item: stateful_set
    )


def ref(kind, name, namespace=""):
    return ResourceRef(SimpleNamespace(kind=kind), name, namespace)


def test_deleting_a_namespace_names_the_fate_and_backup_of_each_volume(capsys):
    volumes = volume("a", "new", backup="2026-01-02T03:04:05Z"), volume("b", "gone"), volume("c", "new", "Retain")
    announce_deletion(cluster_with(*volumes), [ref("Namespace", "shop")])
    printed = capsys.readouterr()
    trashed, abandoned, retained = printed.err.splitlines()
    assert "shop/a goes to the trash of node new" in trashed and trashed.endswith("from 2026-01-02 03:04 UTC")
    assert "shop/b stays on the disk of gone" in abandoned and abandoned.endswith("NO backup")
    assert "shop/c is kept" in retained
    assert printed.out == ""


def test_deleting_a_replicated_claim_also_names_its_second_copy(capsys):
    announce_deletion(cluster_with(replicated("Protected", "new old")), [ref("PersistentVolumeClaim", "a", "shop")])
    printed = capsys.readouterr().err
    assert "goes to the trash of node new" in printed and "its second copy goes to the trash of node old" in printed


@pytest.mark.parametrize(
    ("state", "nodes", "host", "expected"),
    [
        ("Protected", "old new", "old", "one copy of shop/a is erased; new has a complete copy"),
        ("Protected", "new old", "old", "one copy of shop/a is erased; new has a complete copy"),
        ("Protected", "new old", "new", "one copy of shop/a is erased; the other copy is on old, which is NOT ready"),
        ("Rebuilding", "old new", "old", "the only complete copy of shop/a is erased; the copy on new is outdated"),
        ("Degraded", "old", "old", "the data of shop/a is erased; it has NO backup"),
    ],
)
def test_removing_a_node_says_what_remains_of_a_replicated_volume(capsys, state, nodes, host, expected):
    announce_node_data(cluster_with(replicated(state, nodes)), host, "is erased")
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"note: {expected}")


def test_a_user_who_may_not_list_volumes_is_told_that_backups_are_unknown(capsys):
    cluster = cluster_with(volume("a", "new"), may_list_volumes=False)
    announce_deletion(cluster, [ref("PersistentVolumeClaim", "a", "shop")])
    assert "shop/a; cannot check for a backup" in capsys.readouterr().err


@pytest.mark.parametrize(("policy", "expected"), [("Delete", ["shop/data-db-1"]), ("Retain", [])])
def test_scaling_down_names_only_the_claims_that_the_policy_deletes(capsys, policy, expected):
    spec = {
        "replicas": 2,
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": policy},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
    }
    cluster = cluster_with(volume("data-db-0", "new"), volume("data-db-1", "new"), stateful_set={"spec": spec})
    announce_scale_down(cluster, ref("StatefulSet", "db", "shop"), 1)
    assert [line.split()[4] for line in capsys.readouterr().err.splitlines()] == expected
