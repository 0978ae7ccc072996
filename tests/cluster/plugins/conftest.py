"""A cluster of its own for the plugin tests, which leave a kubelet directory on each worker."""

from __future__ import annotations

import pytest

from tests.cluster.cluster import Cluster
from tests.cluster.lab import registry
from tests.cluster.plugins.drivers import Driver, Storage
from tests.cluster.space import Space, wait_schedulable

_MOUNT_HELPER = """#!/bin/sh
[ ! -e {export}/denied-$(hostname) ] || {{ echo access denied by server >&2; exit 32; }}
exec mount --bind "${{1#nas.example:}}" "$2"
"""


@pytest.fixture(scope="package")
def plugin_cluster(session_lab_of):
    with session_lab_of("m1", "w1", "w2", registry=True) as lab, Cluster(lab, ["m1"], ["w1", "w2"]) as cluster:
        registry.start(lab)
        lab["w1"].run(["mkdir", "-p", "/var/lib/kubelet"])  # on w2, the driver's pod makes the worker create it
        cluster.start_masters()
        cluster.start_workers()
        wait_schedulable(cluster.api)
        yield cluster


@pytest.fixture
def cluster(plugin_cluster):
    yield plugin_cluster
    plugin_cluster.repair()


@pytest.fixture(scope="package")
def here(plugin_cluster):
    return Space(plugin_cluster.api, "default")


@pytest.fixture(scope="package")
def storage(plugin_cluster, here, tmp_path_factory):
    """The storage system, whose driver runs as a pod on w2."""
    with Storage(plugin_cluster, here, tmp_path_factory.mktemp("csi")) as system:
        yield system


@pytest.fixture(scope="package")
def nas_directory(plugin_cluster, tmp_path_factory):
    _install_mount_helper(plugin_cluster, path := tmp_path_factory.mktemp("export"))
    plugin_cluster.cli("volume", "class", "add", "nas", "--nfs", f"NAS.example:{path}/")
    return path


@pytest.fixture
def export(cluster, nas_directory):
    """The directory of the class `nas`. A host loses the helper when an earlier test cuts its power."""
    _install_mount_helper(cluster, nas_directory)
    return nas_directory


def _install_mount_helper(cluster, path):
    overlay = "mount -t overlay -o lowerdir=/usr/sbin,upperdir=/run/nfs/up,workdir=/run/nfs/work o /usr/sbin"
    for host in (each for each in cluster.workers if each.run(["test", "-d", "/run/nfs"], check=False).returncode):
        host.write("/root/mount.nfs", _MOUNT_HELPER.format(export=path), 0o755)
        host.run(["sh", "-c", f"mkdir -p /run/nfs/up /run/nfs/work && {overlay} && cp /root/mount.nfs /usr/sbin"])


@pytest.fixture
def backup_target(cluster, tmp_path_factory):
    cluster.cli("backup", "target", "set", f"file://{tmp_path_factory.mktemp('target')}")
    yield
    cluster.cli("backup", "target", "remove")


@pytest.fixture
def driver(cluster, storage):
    """The CSI driver on w1, where it is a plain process that restarts without backoff."""
    with Driver(cluster.lab["w1"], "csi_driver", storage.directory) as running:
        yield running
        storage.delete_claims()
