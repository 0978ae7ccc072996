"""Tests of NFS classes on two nodes. The lab's kernel may lack NFS, so mount(8) calls a helper that bind-mounts."""

from __future__ import annotations

import itertools
import json

import pytest

from tests.cluster.api import Refused, until
from tests.cluster.lab.segment import LabFailed
from tests.cluster.manifests import container, pod
from tests.cluster.plugins.drivers import wait_for_text
from tests.cluster.space import space
from tests.cluster.volumes.attacks import swap_attack
from tests.cluster.volumes.objects import ended, event_when, mount, output, user, volume_of
from tests.support.volumes.nfs_class import check_backup_and_trash, shared_claim


def test_claim_is_shared_between_nodes_and_has_backups_and_a_trash(cluster, here, export, backup_target, tmp_path):
    nodes = itertools.cycle(("w1", "w2"))

    def run(script):
        here.create(user("script", "photos", script, nodeName=next(nodes), restartPolicy="Never"))
        lines = output(cluster, here, "script")
        ended(here, "script")
        return "\n".join(lines)

    here.create(shared_claim("photos"))
    check_backup_and_trash(cluster.cli, run, lambda what, poll: until(what, poll, holds=bool))
    here.create(shared_claim("copy"))
    cluster.cli("volume", "backup", "photos", "-o", str(tmp_path / "photos.tar"))
    name = volume_of(here, "copy")["metadata"]["name"]
    cluster.cli("volume", "restore", "copy", str(tmp_path / "photos.tar"), "--yes")
    assert (export / f"orchestr8/{name}/data/f").read_text() == "second\n"
    here.patch("PersistentVolumeClaim", "copy", {"spec": {"resources": {"requests": {"storage": "2Ti"}}}})
    here.when("PersistentVolumeClaim", "copy", "has grown", lambda each: each["status"]["capacity"]["storage"] == "2Ti")
    (row,) = (
        each for each in json.loads(cluster.cli("volume", "list", "-o", "json"))["volumes"] if each["claim"] == "copy"
    )
    assert row["usedBytes"] > 0


@pytest.mark.parametrize(
    ("address", "error"),
    [
        ("nfs://nas.example/x", "write HOST:/PATH"),
        ("-o x:/y", r"parameters\.server"),
        ("nas.example:/missing", "mounting /missing"),
    ],
)
def test_bad_export_creates_no_class(cluster, export, address, error):
    with pytest.raises(LabFailed, match=error):
        cluster.cli("volume", "class", "add", "bad", f"--nfs={address}")
    assert "bad" not in cluster.kubectl("get", "storageclasses")


def test_another_node_takes_over_from_one_that_the_server_denies(cluster, here, export):
    (export / "denied-w1").touch()
    here.create(shared_claim("later"))
    event_when(here, "later", "ProvisioningFailed", "access denied by server")
    wait_for_text(cluster, "from NFS server nas.example failed: access denied by server", "status")
    assert (export / "orchestr8" / volume_of(here, "later")["metadata"]["name"] / "data").is_dir()
    (export / "denied-w1").unlink()


def test_swapped_directories_lead_no_operation_out_of_the_export(cluster, export, backup_target, tmp_path):
    with space(cluster.api, "swapping") as namespace:
        attack = swap_attack(cluster, namespace, "w2", export / "orchestr8", tmp_path)
        attack.begin(shared_claim("victim"))
        attack.read_live_files()
        attack.replace_files()
        attack.end()


@pytest.mark.cannot("mount the export of an NFS class")
def test_pod_cannot_name_the_export_where_a_security_level_is_set(cluster, export):
    (export / "marker").write_text("all namespaces\n")
    volumes = [{"name": "data", "nfs": {"server": "nas.example", "path": str(export)}}]
    main = container("cat /data/marker", volumeMounts=[mount("data", "/data")])
    with space(cluster.api, "inline") as namespace:
        namespace.create(pod("unrestricted", main, volumes=volumes, restartPolicy="Never"))
        assert output(cluster, namespace, "unrestricted") == ["all namespaces"]
        cluster.kubectl("label", "namespace", "inline", "pod-security.kubernetes.io/enforce=baseline")
        with pytest.raises(Refused, match="may overlap"):
            namespace.create(pod("restricted", main, volumes=volumes))
