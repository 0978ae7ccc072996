"""Tests of NFS classes on two nodes. The lab's kernel may lack NFS, so mount(8) calls a helper that bind-mounts."""

from __future__ import annotations

import itertools
import json

import pytest

from tests.cluster.api import until
from tests.cluster.lab.segment import LabFailed
from tests.cluster.plugins.drivers import wait_for_text
from tests.cluster.space import space
from tests.cluster.volumes.attacks import swap_attack
from tests.cluster.volumes.objects import ended, event_when, output, user, volume_of
from tests.support.volumes.nfs_class import check_backup_and_trash, shared_claim

HELPER = """#!/bin/sh
[ ! -e {export}/denied-$(hostname) ] || {{ echo access denied by server >&2; exit 32; }}
exec mount --bind "${{1#nas.example:}}" "$2"
"""


@pytest.fixture(scope="module")
def export(plugin_cluster, tmp_path_factory):
    path = tmp_path_factory.mktemp("export")
    overlay = "mount -t overlay -o lowerdir=/usr/sbin,upperdir=/run/nfs/up,workdir=/run/nfs/work o /usr/sbin"
    for host in plugin_cluster.workers:
        host.write("/root/mount.nfs", HELPER.format(export=path), 0o755)
        host.run(["sh", "-c", f"mkdir -p /run/nfs/up /run/nfs/work && {overlay} && cp /root/mount.nfs /usr/sbin"])
    plugin_cluster.cli("volume", "class", "add", "nas", "--nfs", f"NAS.example:{path}/")
    return path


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


def test_swapped_directories_lead_no_operation_out_of_the_export(cluster, export, backup_target, tmp_path):
    with space(cluster.api, "swapping") as namespace:
        attack = swap_attack(cluster, namespace, "w2", export / "orchestr8", tmp_path)
        attack.begin(shared_claim("victim"))
        attack.read_live_files()
        attack.replace_files()
        attack.end()
