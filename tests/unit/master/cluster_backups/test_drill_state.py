"""Tests of how a restored state becomes a drill's, and of the pods that a drill then admits."""

from __future__ import annotations

import datetime as dt
import random

import pytest

from orchestr8.api.cluster.ingress_settings import DRILL_PROXY_GROUP, IngressSettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.volume import PROVISIONED_BY, RESTORE_PENDING, PersistentVolume, StorageClass
from orchestr8.api.workloads.jobs import CronJob, Job
from orchestr8.master.cluster_backups import drill_state, recovery
from orchestr8.master.ingress.proxy.pods import haproxy_pod, node_proxies
from orchestr8.master.policy import pod_admission
from orchestr8.master.volume_rules.backup_target import target_writes
from orchestr8.util.names import NameGenerator
from tests.support.problems.listing import condition, made
from tests.support.store.build import filled

NOW, NAMES = dt.datetime(2026, 11, 24, tzinfo=dt.UTC), NameGenerator(random.Random(0))
MAIN = {"name": "main", "image": "git.example.org:5050/shop/web:1"}
NFS = {"nfs": {"server": "nas.lan", "path": "/export/orchestr8/pv/data"}}
CLAIMED = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}


def pod(container=(), **spec):
    return made("Pod", spec={"containers": [MAIN | dict(container)], **spec})


def bound(provisioner, source):
    metadata = {"name": "pv", "uid": "uid-pv", "annotations": {PROVISIONED_BY: provisioner} if provisioner else {}}
    reference = {"namespace": "shop", "name": "data", "uid": "uid-data"}
    spec = {"capacity": {"storage": "1Gi"}, "claimRef": reference, **source}
    volume = codec.from_builtins("PersistentVolume", {"metadata": metadata, "spec": spec})
    return volume, made("PersistentVolumeClaim", "data", spec={"volumeName": "pv", "storageClassName": "other"})


def drill_of(*objects):
    state = filled(*objects)
    return state, drill_state.make_drill(state, NAMES, NOW)


def test_every_address_of_production_is_listed():
    pool = {"name": "a", "addresses": ["10.0.1.0/30"]}
    addresses = [{"type": "InternalIP", "address": "10.0.0.1"}, {"type": "ExternalIP", "address": "203.0.113.1"}]
    view = filled(
        made("ClusterSettings", "cluster", spec={"api": {"address": "10.0.0.9"}, "loadBalancer": {"pools": [pool]}}),
        made("Node", "m1", status={"addresses": addresses}),
        made("Ingress", spec={"rules": [{"host": "git.example.org"}, {"host": "shop.example.org"}]}),
        pod(),
        *bound("", NFS),
    ).view()
    expected = {"10.0.0.1", "203.0.113.1", "10.0.0.9", "10.0.1.1-10.0.1.2", "nas.lan", "git.example.org"}
    assert drill_state.production_hosts(view) == expected
    assert drill_state.registries(view) == {"git.example.org:5050"}


@pytest.mark.parametrize(
    ("provisioner", "source"),
    [
        ("orchestr8.io/nfs", NFS),
        ("csi.example.org", {"csi": {"driver": "csi.example.org", "volumeHandle": "production"}}),
        ("orchestr8.io/host-directory", {"local": {"path": "/srv/shop"}}),
    ],
)
def test_a_volume_with_backups_is_restored_to_the_drills_own_disk(provisioner, source):
    storage_class = codec.from_builtins("StorageClass", {"metadata": {"name": "other"}, "provisioner": provisioner})
    state, untested = drill_of(*bound(provisioner, source), storage_class, pod(**CLAIMED))
    recovery.request_volume_restores(state)
    (volume,), (claim,) = state.view().list(PersistentVolume), state.view().list(PersistentVolumeClaim)
    layout = layout_of(volume)
    assert (volume.spec.nfs, volume.spec.csi, layout.export, layout.host_directory) == (None, None, None, None)
    assert volume.metadata.uid == "uid-pv" and RESTORE_PENDING in volume.metadata.annotations
    assert claim.spec.storage_class_name == volume.spec.storage_class_name == "local"
    assert not untested and not state.view().list(StorageClass)


@pytest.mark.parametrize(
    ("unsafe", "word"),
    [
        (pod(hostNetwork=True), "hostNetwork"),
        (pod({"securityContext": {"privileged": True}}), "privileged"),
        (pod({"securityContext": {"capabilities": {"add": ["NET_ADMIN"]}}}), "capabilities"),
        (pod(volumes=[{"name": "share", **NFS}]), "nfs volume"),
        (pod(volumes=[{"name": "root", "hostPath": {"path": "/"}}]), "hostPath"),
        (pod(**CLAIMED), "in no backup"),
    ],
)
def test_a_pod_that_could_leave_the_drill_is_refused_and_reported(unsafe, word):
    assert not pod_admission.security_problem(unsafe.spec, "shop", filled(*bound("", NFS)).view(), "enforce")
    state, untested = drill_of(unsafe, *bound("", NFS))
    assert word in untested["pod shop/web"] and not state.view().list(Pod)
    assert word in pod_admission.security_problem(unsafe.spec, "shop", state.view(), "enforce")


def test_a_pod_loses_what_ties_it_to_productions_nodes():
    container = {"ports": [{"containerPort": 22, "hostPort": 2222}]}
    container["volumeMounts"] = [{"name": "zone", "mountPath": "/etc/localtime", "readOnly": True}]
    tied = pod(
        container, nodeSelector={"disk": "ssd"}, volumes=[{"name": "zone", "hostPath": {"path": "/etc/localtime"}}]
    )
    state, untested = drill_of(tied)
    spec = pod_admission.apply_admission(tied, state.view()).spec
    assert not (untested or spec.node_selector or spec.containers[0].ports[0].host_port)
    assert not any(each.host_path for each in spec.volumes)
    proxy = pod_admission.apply_admission(haproxy_pod(node_proxies(IngressSettings()), "spare"), state.view())
    assert proxy.spec.security_context.run_as_group == DRILL_PROXY_GROUP


def test_jobs_are_suspended_and_productions_keys_are_gone():
    finished = made("Job", "done", spec={}, status={"conditions": [condition("Complete", "True")]})
    state = filled(made("CronJob", spec={"schedule": "* * * * *"}), made("Job", "running", spec={}), finished)
    address = "s3://bucket?endpoint=https://s3.example.org"
    recovery.apply_writes(state, target_writes(state.view(), address, {"AWS_ACCESS_KEY_ID": "writes"}, NAMES, NOW))
    drill_state.make_drill(state, NAMES, NOW)
    view = state.view()
    assert [bool(each.spec.suspend) for each in (*view.list(CronJob), *view.list(Job))] == [True, False, True]
    assert not view.list(Secret)
