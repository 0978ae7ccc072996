"""Tests of PersistentVolumeClaims."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cluster.manifests import pod
from tests.vm.cluster import BUSYBOX, RESTRICTED, Cluster, Object, container
from tests.vm.qemu import until
from tests.vm.volumes import MOUNTS, run_on, set_backup_target, swap_attack

VOLUMES = "/var/lib/orchestr8/worker/volumes"


def test_a_claim_keeps_its_data_for_the_next_pod(cluster: Cluster) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    cluster.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    main = container("hostname >>/data/visitors; cat /data/visitors", volumeMounts=MOUNTS, securityContext=RESTRICTED)
    assert cluster.output_of(pod("first", main, volumes=volumes)) == "first"
    assert cluster.output_of(pod("second", main, volumes=volumes)) == "first\nsecond"


def disk_claim(name: str, storage_class: str = "disk", size: str = "64Mi", **spec: object) -> Object:
    spec |= {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    spec |= {"storageClassName": storage_class}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def grow(cluster: Cluster, claim: str, storage_class: str, size: str) -> None:
    cluster.apply(disk_claim(claim, storage_class, size))
    capacity = ("get", "pvc", claim, "-o", "jsonpath={.status.capacity.storage}")
    until("the claim has grown", lambda: cluster.kubectl(*capacity) == size)


def test_a_disk_volume_is_limited_grown_snapshotted_and_restored_after_a_reboot(cluster: Cluster) -> None:
    vm, allocate = cluster.vm, "fallocate -l 400M /data/big 2>/dev/null && echo fits || echo full; rm -f /data/big"
    cluster.apply(disk_claim("db"))
    assert (
        run_on(cluster, "db", f"echo first >/data/row; grep ' /data ' /proc/mounts | cut -d' ' -f3; {allocate}")
        == "btrfs\nfull"
    )
    grow(cluster, "db", "disk", "512Mi")
    snapshot = {"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "first"}}
    cluster.apply({**snapshot, "spec": {"source": {"persistentVolumeClaimName": "db"}}})
    is_ready = ("get", "volumesnapshot", "first", "-o", "jsonpath={.status.readyToUse}")
    until("the snapshot is ready", lambda: cluster.kubectl(*is_ready) == "true")
    set_backup_target(cluster, "/srv/backups")
    vm.run("orchestr8 volume backup db")

    vm.reboot()
    cluster.wait_until_started()
    assert run_on(cluster, "db", f"cat /data/row; echo second >/data/row; {allocate}") == "first\nfits"
    vm.run(f"fstrim {VOLUMES}/*/disk-*/mnt || true")
    assert vm.run(f"find {VOLUMES}/*/ -maxdepth 2 -name '*.img' -printf %.2S") == "1", "the image has holes"
    source = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "first"}
    cluster.apply(disk_claim("copy", size="512Mi", dataSource=source))
    assert run_on(cluster, "copy", "cat /data/row") == "first"
    vm.run("orchestr8 volume restore db --from latest --yes")
    assert run_on(cluster, "db", "cat /data/row") == "first"
    cluster.kubectl("delete", "volumesnapshot", "first")
    vm.run("orchestr8 backup target remove")


def test_copies_share_their_seeds_and_mount_again_after_a_reboot(cluster: Cluster) -> None:
    """The worker's unit must allow every step, or the node would silently copy every file."""
    vm, source = cluster.vm, {"kind": "PersistentVolumeClaim", "name": "original"}
    cluster.apply(disk_claim("original", size="256Mi"))
    run_on(cluster, "original", "dd if=/dev/zero of=/data/table bs=1M count=80 2>/dev/null")
    for name in ("first-copy", "second-copy"):
        run_on(cluster, "original", f"echo {name} >/data/row")
        cluster.apply(disk_claim(name, size="256Mi", dataSource=source))
        assert run_on(cluster, name, "cat /data/row") == name
    assert vm.run(f"stat -c %h {VOLUMES}/*/disk-*/seeds/1.img").split() == ["3", "3"]

    vm.reboot()
    cluster.wait_until_started()
    for name in ("first-copy", "second-copy"):
        assert run_on(cluster, name, "cat /data/row; wc -c </data/table").split() == [name, str(80 << 20)]
    cluster.kubectl("delete", "pvc", "original", "first-copy", "second-copy")


def test_a_bind_mount_is_paused_for_its_backup_and_restored_in_place(cluster: Cluster) -> None:
    """The worker's unit must allow the freezer of cgroup v2, and the mount through which a restore writes."""
    vm, data = cluster.vm, "/srv/counter/data"
    count = "while :; do echo $$((n += 1)) 1<>a; echo $$n 1<>z; usleep 20000; done"
    script = f"trap exit TERM; cd /data; [ ! -e z ] || {{ cat a z >found; rm a z; }}; {count}"
    service = {"image": BUSYBOX, "command": ["sh", "-c", script], "volumes": ["./data:/data"], "network_mode": "none"}
    vm.run(f"mkdir -p {data} && head -c 16M /dev/urandom >{data}/large")
    vm.run(f"cat >{data}/../compose.yaml", json.dumps({"services": {"counter": service}}))
    set_backup_target(cluster, "/srv/bind-backups")
    vm.run("orchestr8 deploy /srv/counter -n default")
    inode = vm.run(f"stat -c %i {data}")
    assert vm.run("orchestr8 volume backup counter-data-dir").endswith("(snapshot)")
    after_backup = vm.run(f"cat {data}/a")
    until("the writer continues", lambda: vm.run(f"cat {data}/a") != after_backup)

    vm.run(f"touch {data}/later && orchestr8 volume restore counter-data-dir --from latest --yes")
    first, last = map(int, until("the writer starts", lambda: vm.attempt(f"cat {data}/found").stdout).split())
    assert first - last in (0, 1)
    assert vm.run(f"stat -c %i {data}") == inode and vm.run(f"ls -A {data} | grep -vx '[az]'") == "found\nlarge"
    assert vm.run(f"find {VOLUMES}/.trash -name later") != ""
    vm.run("orchestr8 backup target remove")


@pytest.mark.parametrize("fs_type", ["btrfs", "ext4"])
def test_a_disk_volume_on_a_logical_volume_grows_and_is_purged(cluster: Cluster, fs_type: str) -> None:
    vm, settings = cluster.vm, "/run/systemd/system/orchestr8-worker.service.d"
    restart = "systemctl daemon-reload && systemctl restart orchestr8-worker"
    device = vm.run("truncate -s 2G /srv/physical && losetup --find --show /srv/physical")
    vm.run(f"vgcreate pool {device} && mkdir -p {settings}")
    vm.run(f"cat >{settings}/pool.conf && {restart}", "[Service]\nEnvironment=ORCHESTR8_WORKER_VOLUME_GROUP=pool\n")
    name = f"on-{fs_type}"
    storage_class = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name}}
    storage_class |= {"provisioner": "orchestr8.io/disk", "parameters": {"fsType": fs_type}}
    cluster.apply({**storage_class, "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": True})
    cluster.apply(disk_claim(name, name))
    mounted = run_on(cluster, name, "echo kept >/data/row; grep ' /data ' /proc/mounts").split()
    assert mounted[0].startswith(("/dev/mapper/pool-orchestr8", "/dev/dm-")) and mounted[2] == fs_type
    grow(cluster, name, name, "512Mi")
    assert run_on(cluster, name, "fallocate -l 512M /data/big && cat /data/row") == "kept"

    cluster.kubectl("delete", "pvc", name)
    until("the data is in the trash", lambda: name in vm.run("orchestr8 volume list --deleted"))
    assert vm.run("lvs --noheadings pool") != ""
    vm.run(f"orchestr8 volume purge {name} --yes")
    assert vm.run("lvs --noheadings pool") == ""
    vm.run(f"rm {settings}/pool.conf && {restart} && vgremove pool && losetup --detach {device} && rm /srv/physical")


@pytest.mark.parametrize("storage_class", ["local", "ext4"])
def test_swapped_directories_lead_no_operation_out_of_the_volume(
    cluster: Cluster, storage_class: str, tmp_path: Path
) -> None:
    """The worker runs under its real unit here. A volume on btrfs is read from a snapshot, which no pod can change."""
    ext4 = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "ext4"}}
    ext4 |= {"provisioner": "orchestr8.io/disk", "parameters": {"fsType": "ext4"}}
    cluster.apply({**ext4, "volumeBindingMode": "WaitForFirstConsumer"})
    set_backup_target(cluster, f"/srv/swap-backups-{storage_class}")
    main_pid = "systemctl show --value --property=MainPID orchestr8-worker"
    before = cluster.vm.run(main_pid)
    attack = swap_attack(cluster, VOLUMES, tmp_path)
    attack.begin(disk_claim("victim", storage_class, "256Mi"))
    attack.read_live_files()
    attack.clone_live_files()
    attack.replace_files()
    attack.move()
    attack.end()
    assert cluster.vm.run(main_pid) == before
    cluster.vm.run("orchestr8 backup target remove")
