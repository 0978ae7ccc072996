"""Tests of PersistentVolumeClaims and NFS volumes."""

from __future__ import annotations

from tests.cluster.manifests import pod
from tests.vm.cluster import RESTRICTED, Cluster, container
from tests.vm.qemu import until

MOUNTS = [{"name": "data", "mountPath": "/data"}]


def test_a_claim_keeps_its_data_for_the_next_pod(cluster: Cluster) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    cluster.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    main = container("hostname >>/data/visitors; cat /data/visitors", volumeMounts=MOUNTS, securityContext=RESTRICTED)
    assert cluster.output_of(pod("first", main, volumes=volumes)) == "first"
    assert cluster.output_of(pod("second", main, volumes=volumes)) == "first\nsecond"


def test_an_nfs_share_is_mounted_written_and_unmounted(cluster: Cluster) -> None:
    vm = cluster.vm
    vm.run("mkdir -m 777 /srv/share && echo from the server >/srv/share/greeting")
    vm.run(f"echo '/srv/share {vm.address}(rw,no_subtree_check)' >/etc/exports && systemctl start nfs-server")
    vm.run("echo Y >/proc/fs/nfsd/v4_end_grace || true")  # a new server refuses to open files for 90 s
    volumes = [{"name": "data", "nfs": {"server": vm.address, "path": "/srv/share"}}]
    script = "cat /data/greeting; echo from the pod >/data/answer; stat -f -c %T /data"
    output = cluster.output_of(pod("nfs", container(script, volumeMounts=MOUNTS), volumes=volumes))
    assert output == "from the server\nnfs"
    cluster.delete_workloads()
    until("the share is unmounted", lambda: vm.run("findmnt --noheadings --types nfs,nfs4 || true") == "")
    assert vm.run("cat /srv/share/greeting /srv/share/answer") == "from the server\nfrom the pod"
