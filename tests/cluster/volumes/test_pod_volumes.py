"""Tests of inline pod volumes: emptyDir, generated files, host paths and NFS, and how they are mounted."""

from __future__ import annotations

import json
import textwrap

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import FOR_EVER, config_map, container, pod
from tests.cluster.space import Space
from tests.cluster.volumes.objects import ended, event_when, has_ended, inside, mount, output, runs, secret


@pytest.mark.conformance(
    "VolumeSubpathEnvExpansion, subpath expansion", "VolumeSubpathEnvExpansion, subpath test writes"
)
def test_volumes_have_the_requested_contents_modes_and_owners(cluster: Cluster, here: Space) -> None:
    here.create(config_map("conf", a="1", b="2"), secret("key", word="hunter2", other="x"))
    volumes = [
        {"name": "disk", "emptyDir": {}},
        {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
        {"name": "conf", "configMap": {"name": "conf", "items": [{"key": "a", "path": "deep/a", "mode": 0o600}]}},
        {"name": "whole", "configMap": {"name": "conf"}},
        {"name": "key", "secret": {"secretName": "key", "defaultMode": 0o400}},
        {"name": "none", "secret": {"secretName": "none", "optional": True}},
        {
            "name": "all",
            "projected": {
                "defaultMode": 0o444,
                "sources": [
                    {"configMap": {"name": "conf", "items": [{"key": "b", "path": "b"}]}},
                    {"secret": {"name": "key", "items": [{"key": "word", "path": "secret/word"}]}},
                    {"downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}},
                ],
            },
        },
        {
            "name": "self",
            "downwardAPI": {
                "items": [
                    {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
                    {
                        "path": "cpu",
                        "resourceFieldRef": {"containerName": "main", "resource": "limits.cpu", "divisor": "1m"},
                    },
                ]
            },
        },
    ]
    script = """
        set -e
        echo disk $(stat -c '%a %u %g' /disk)
        echo made > /disk/file; echo file $(stat -c '%g' /disk/file)
        echo memory $(df -k /memory | awk 'END {print $1, $2}') $(awk '$2 == "/memory" {print $3}' /proc/mounts)
        dd if=/dev/zero of=/memory/big bs=1k count=2000 2>/dev/null || echo memory is full
        echo conf $(stat -Lc '%a' /conf/deep/a) $(cat /conf/deep/a)
        echo key $(stat -Lc '%a %g' /key/word) $(cat /key/word) $(awk '$2 == "/key" {print $3}' /proc/mounts)
        echo none $(ls -A /none | grep -v '^\\.\\.' | wc -l)
        echo all $(cat /all/b /all/secret/word /all/name)
        echo self $(cat /self/labels /self/cpu)
        echo single $(cat /etc/single) $(ls /etc/single)
        echo x > /named/x; echo expr $(ls /disk/main-pod)
        touch /key/new 2>/dev/null || echo key is read-only
        touch /disk-read-only/new 2>/dev/null || echo disk is read-only
    """
    env = [{"name": "WHO", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
    main = container(
        textwrap.dedent(script),
        env=env,
        resources={"limits": {"cpu": "250m"}},
        volumeMounts=[
            *(mount(each, f"/{each}") for each in ("disk", "memory", "conf", "key", "none", "all", "self")),
            mount("whole", "/etc/single", subPath="b"),
            mount("disk", "/named", subPathExpr="main-$(WHO)"),
            mount("disk", "/disk-read-only", readOnly=True),
        ],
    )
    context = {"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000}
    here.create(pod("pod", main, volumes=volumes, restartPolicy="Never", securityContext=context))
    assert output(cluster, here, "pod") == [
        "disk 2777 0 2000",
        "file 2000",
        "memory orchestr8 1024 tmpfs",
        "memory is full",
        "conf 640 1",
        "key 440 2000 hunter2 tmpfs",
        "none 0",
        "all 2hunter2pod",
        'self app="pod"250',
        "single 2 /etc/single",
        "expr x",
        "key is read-only",
        "disk is read-only",
    ]
    ended(here, "pod")


def test_files_are_updated_atomically(cluster: Cluster, here: Space) -> None:
    here.create(config_map("turning", a="0", b="0"), secret("turned", word="old"))
    watch = """
        while true; do
            (cd /conf/..data/ 2>/dev/null && a=$(cat a 2>/dev/null) && b=$(cat b 2>/dev/null) &&
             [ "$a" != "$b" ] && echo $a $b >> /seen/mixed)
        done
    """
    volumes = [
        {"name": "conf", "configMap": {"name": "turning"}},
        {"name": "key", "secret": {"secretName": "turned", "defaultMode": 0o400}},
        {"name": "self", "downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels['x']"}}]}},
        {"name": "seen", "emptyDir": {}},
    ]
    main = container(watch, volumeMounts=[mount(each, f"/{each}") for each in ("conf", "key", "self", "seen")])
    here.create(pod("watches", main, volumes=volumes))
    runs(here, "watches")
    for number in range(1, 6):
        here.patch("ConfigMap", "turning", {"data": {"a": str(number), "b": str(number)}})
    here.patch("Secret", "turned", secret("turned", word="new"))
    here.patch("Pod", "watches", {"metadata": {"labels": {"x": "told"}}})
    until(
        "the files match the objects",
        lambda: inside(
            cluster, here, "watches", "cat /conf/a /key/word /self/l 2>/dev/null | tr '\\n' ' '", check=False
        ),
        holds=lambda output: output.split() == ["5newtold"],
    )
    assert inside(cluster, here, "watches", "stat -Lc %a /key/word; ls /seen") == "400"
    ended(here, "watches")


def test_empty_dir_over_its_size_limit_evicts_the_pod(cluster: Cluster, here: Space) -> None:
    fill = "dd if=/dev/zero of=/scratch/big bs=1M count=8 2>/dev/null; " + FOR_EVER
    main = container(fill, volumeMounts=[mount("scratch", "/scratch")])
    here.create(pod("greedy", main, volumes=[{"name": "scratch", "emptyDir": {"sizeLimit": "2Mi"}}]))
    evicted = here.pod_when("greedy", "is evicted", has_ended)
    assert (evicted["status"]["phase"], evicted["status"]["reason"]) == ("Failed", "Evicted")
    assert 'Usage of EmptyDir volume "scratch" exceeds the limit "2Mi"' in evicted["status"]["message"]
    ended(here, "greedy")


def test_host_path_type_is_checked(cluster: Cluster, here: Space) -> None:
    worker = cluster.workers[0]
    make = """
        mkdir -p /var/lib/lab/dir && cd /var/lib/lab && echo of-host > file && mknod block b 7 0
        python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("sock")'
    """
    worker.run(["sh", "-c", f"({make}) >/dev/null 2>&1"])
    kinds = {
        "Directory": "/var/lib/lab/dir",
        "DirectoryOrCreate": "/var/lib/lab/new-dir",
        "File": "/var/lib/lab/file",
        "FileOrCreate": "/var/lib/lab/new-file",
        "Socket": "/var/lib/lab/sock",
        "CharDevice": "/dev/null",
        "BlockDevice": "/var/lib/lab/block",
        "": "/var/lib/lab",
    }
    volumes = [
        {"name": f"v{i}", "hostPath": {"path": path, "type": kind}} for i, (kind, path) in enumerate(kinds.items())
    ]
    script = "for i in 0 1 2 3 4 5 6 7; do stat -c %F /v$i; done; cat /v2"
    main = container(script, volumeMounts=[mount(f"v{i}", f"/v{i}") for i in range(len(kinds))])
    here.create(pod("of-host", main, volumes=volumes, restartPolicy="Never", nodeName=worker.name))
    assert output(cluster, here, "of-host") == [
        "directory",
        "directory",
        "regular file",
        "regular empty file",
        "socket",
        "character special file",
        "block special file",
        "directory",
        "of-host",
    ]
    wrong = [
        (kind, path)
        for kind in kinds
        if kind
        for path in ["/dev/null" if kind != "CharDevice" else "/var/lib/lab/file"]
    ]
    for i, (kind, path) in enumerate(wrong):
        volume = {"name": "v", "hostPath": {"path": path, "type": kind}}
        main = container(volumeMounts=[mount("v", "/v")])
        here.create(pod(f"wrong-{i}", main, volumes=[volume], nodeName=worker.name))
    for i, (kind, path) in enumerate(wrong):
        event_when(here, f"wrong-{i}", "FailedMount", f"{path} is not a {kind}")
    ended(here, "of-host", *(f"wrong-{i}" for i in range(len(wrong))))


def test_sub_path_cannot_escape_the_volume_through_a_symlink(cluster: Cluster, here: Space) -> None:
    plant = container(
        "ln -s / /v/root; ln -s ../../.. /v/up; ln -s real /v/fine; mkdir /v/real; echo ok > /v/real/f", name="plant"
    )
    plant["volumeMounts"] = [mount("v", "/v")]
    for name, path in (("evil-root", "root/etc"), ("evil-up", "up"), ("fine", "fine/f")):
        main = container("cat /here", volumeMounts=[mount("v", "/here", subPath=path)])
        volumes = [{"name": "v", "emptyDir": {}}]
        here.create(pod(name, main, volumes=volumes, initContainers=[plant], restartPolicy="Never"))
    assert output(cluster, here, "fine") == ["ok"]
    for name, path in (("evil-root", "root/etc"), ("evil-up", "up")):
        event_when(here, name, "Failed", f"subPath '{path}' resolves outside its volume")
        blocked = here.pod_when(name, "reports the error", lambda p: "CreateContainerConfigError" in str(p["status"]))
        status = blocked["status"]["containerStatuses"][0]
        assert status["state"]["waiting"]["reason"] == "CreateContainerConfigError"
        assert status["restartCount"] == 0
    ended(here, "evil-root", "evil-up", "fine")


def test_mount_propagation_and_recursive_read_only(cluster: Cluster, here: Space) -> None:
    worker = cluster.workers[0]
    worker.run(
        [
            "sh",
            "-c",
            "mkdir -p /run/lab/early /run/lab/late && mount --bind /run/lab /run/lab && "
            "mount --make-rshared /run/lab && mount -t tmpfs early /run/lab/early",
        ]
    )
    volume = {"name": "v", "hostPath": {"path": "/run/lab", "type": "Directory"}}
    main = container(
        volumeMounts=[
            mount("v", "/private"),
            mount("v", "/slave", mountPropagation="HostToContainer"),
            mount("v", "/shallow", readOnly=True),
            mount("v", "/deep", readOnly=True, recursiveReadOnly="Enabled"),
        ]
    )
    here.create(pod("propagates", main, volumes=[volume], nodeName=worker.name))
    runs(here, "propagates")
    worker.run(["sh", "-c", "mount -t tmpfs late /run/lab/late && touch /run/lab/late/seen"])
    assert inside(cluster, here, "propagates", "ls /slave/late /private/late") == "/private/late:\n\n/slave/late:\nseen"
    write = "for d in shallow deep; do touch /$d/early/x 2>/dev/null && echo $d; done; true"
    assert inside(cluster, here, "propagates", write) == "shallow"
    ended(here, "propagates")
    worker.run(["sh", "-c", "umount --lazy /run/lab/late /run/lab/early /run/lab"])


def test_nfs_is_mounted_by_the_host_helper_and_unmounted_with_the_pod(cluster: Cluster, here: Space) -> None:
    """The kernel may have no NFS client, so mount(8) calls a fake helper that records its arguments."""
    worker = cluster.workers[0]
    helper = '#!/bin/sh\necho "$@" > /run/nfs/called\nmount --bind /run/nfs/export "$2"\n'
    worker.run(
        [
            "sh",
            "-c",
            "mkdir -p /run/nfs/export /run/nfs/up /run/nfs/work && echo shared > /run/nfs/export/f && "
            "mount -t overlay -o lowerdir=/usr/sbin,upperdir=/run/nfs/up,workdir=/run/nfs/work o /usr/sbin",
        ]
    )
    worker.write("/root/mount.nfs", helper, 0o755)
    worker.run(["cp", "/root/mount.nfs", "/usr/sbin/mount.nfs"])
    volume = {"name": "v", "nfs": {"server": "files.example", "path": "/srv/data", "readOnly": True}}
    main = container("cat /v/f", volumeMounts=[mount("v", "/v")])
    here.create(pod("shares", main, volumes=[volume], restartPolicy="Never", nodeName=worker.name))
    assert output(cluster, here, "shares") == ["shared"]
    called = worker.run(["cat", "/run/nfs/called"]).stdout.split()
    assert called[0] == "files.example:/srv/data" and called[1].endswith("/volume-v") and "ro" in called[-1].split(",")
    ended(here, "shares")
    until(  # the API deletes a finished pod without waiting for its node
        "the share is unmounted",
        lambda: worker.run(["cat", "/proc/self/mountinfo"]).stdout,
        holds=lambda mounts: called[1] not in mounts,
    )
    assert worker.run(["cat", "/run/nfs/export/f"]).stdout == "shared\n", "the share was emptied with the pod"
    worker.run(["umount", "--lazy", "/usr/sbin"])  # the worker may be running a program from there


def test_unsupported_volume_or_sysctl_is_reported_and_blocks_the_pod(cluster: Cluster, here: Space) -> None:
    disk = {"name": "v", "fc": {"wwids": ["1"]}}
    wanted = {"metadata": {"name": "refused"}, "spec": {"containers": [container()], "volumes": [disk]}}
    file = cluster.lab.directory / "refused.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", **wanted}))
    output = cluster.lab.outside(
        ["env", f"KUBECONFIG={cluster.kubeconfig}", "sh", "-c", f"kubectl create -n {here.name} -f {file} 2>&1; true"]
    )
    assert "Warning: spec.volumes[0].fc: not supported" in output and "created" in output
    words = "unsupported volume source"
    here.pod_when("refused", "reports the unsupported volume", lambda waiting: words in json.dumps(waiting["status"]))
    here.delete("Pod", "refused")
    tuned = {"sysctls": [{"name": "net.core.somaxconn", "value": "1024"}]}
    here.create(pod("tuned", securityContext=tuned))
    here.pod_when("tuned", "is rejected", lambda rejected: rejected["status"].get("reason") == "SysctlForbidden")
    here.delete("Pod", "tuned")
