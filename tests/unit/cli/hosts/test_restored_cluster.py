"""Tests of the wait for a restored cluster."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from orchestr8.api.storage.volume import RESTORE_PENDING
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.cli.hosts.setup import restored_cluster
from orchestr8.cli.output.failures import Failure

DATABASE = {"kind": "Deployment", "metadata": {"namespace": "shop", "name": "db"}, "spec": {"replicas": 1}}
POD = {"metadata": {"namespace": "shop"}, "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}}
VOLUME = {
    "metadata": {"name": "pv", "annotations": {RESTORE_PENDING: "latest"}},
    "spec": {"claimRef": {"namespace": "shop", "name": "data"}},
}
INGRESS = {"metadata": {"namespace": "shop"}, "spec": {"rules": [{"host": "shop.example.org"}]}}
IMAGE = {"metadata": {"name": "built"}, "spec": {"names": ["localhost/shop/web:0123456789abcdef"]}}
LOST_FILE = {"reason": "HostPathMissing", "hurts": "deployment shop/db", "cause": "it mounts a file"}
LOST_VOLUME = {"persistentvolumes": [VOLUME], "events": [{"message": "no backup"}]}


@pytest.fixture
def slept(monkeypatch):
    slept = []
    monkeypatch.setattr(restored_cluster, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    monkeypatch.setattr(restored_cluster, "print_reported_problems", lambda status: None)
    return slept


def cluster_with(objects, copies=(), **more_routes):
    objects = {"namespaces": [{"metadata": {"name": "shop"}}], **objects}
    routes = {"clones": {"items": copies}, "states": {"built": {"isCurrent": True, "reason": "ImageMissing"}}}
    routes |= {"problems": {"problems": objects.get("problems", ())}} | more_routes

    def select(plural, namespace, fieldSelector="", **query):
        return objects.get("restored" if fieldSelector == "reason=VolumeRestored" else plural, ())

    return SimpleNamespace(
        find=str,
        list=select,
        api=SimpleNamespace(get=lambda path: routes.get(path.rpartition("/")[2], {})),
    )


@pytest.mark.parametrize(
    ("objects", "cause", "seconds"),
    [
        ({"deployments": [DATABASE]}, "has no ready pod", 300),
        ({"loadedimages": [IMAGE]}, "an image in use is missing", 300),
        ({"deployments": [DATABASE], "pods": [POD]}, "orchestr8 why pvc/data -n shop", 30),
        ({"deployments": [DATABASE], "problems": [LOST_FILE]}, "has no ready pod: it mounts a file", 30),
        (LOST_VOLUME, "cannot be restored: no backup", 30),
    ],
)
def test_wait_ends_early_if_only_the_user_can_help(slept, objects, cause, seconds):
    with pytest.raises(Failure, match=cause):
        restored_cluster.wait_until_serving(cluster_with(objects, [{"name": "other", "preview": None}]))
    assert sum(slept) == seconds


@pytest.mark.parametrize(
    ("preview", "words"), [(None, "clone` again (shop)"), ({"branch": "a"}, "created again (shop)")]
)
def test_copies_are_mentioned_but_not_awaited(slept, capsys, preview, words):
    objects = {"deployments": [DATABASE], "pods": [POD], "ingresses": [INGRESS], "loadedimages": [IMAGE], **LOST_VOLUME}
    restored_cluster.wait_until_serving(cluster_with(objects, [{"name": "shop", "preview": preview}]))
    assert not slept and words in " ".join(capsys.readouterr().out.split())


def test_each_claim_is_listed_with_its_last_restore(slept, capsys):
    events = [
        {"involvedObject": {"name": "pv"}, "lastTimestamp": f"2027-01-0{day}", "message": f"restored backup {day}"}
        for day in (2, 1)
    ]
    volume = VOLUME | {"metadata": {"name": "pv"}}
    restored_cluster.wait_until_serving(cluster_with({"persistentvolumes": [volume], "restored": events}))
    assert capsys.readouterr().out.startswith("claim shop/data: restored backup 2\nthe restore is complete")


@pytest.mark.parametrize("reason", ["Unsupported", "Excluded"])
def test_site_that_may_lack_its_data_is_not_called_serving(slept, capsys, monkeypatch, reason):
    monkeypatch.setattr(restored_cluster, "site_problem", lambda report: "")
    ingresses, reports = [], {}
    for name in ("forge", "blog"):
        metadata = {"namespace": "shop", "labels": {APPLICATION_LABEL: name}}
        ingresses.append({"metadata": metadata, "spec": {"rules": [{"host": name}]}})
        reports[name] = {"enabled": True, "problems": {"w1": ""}, "taken": "", "issuer": "ca", "url": f"https://{name}"}
    data = {"namespace": "shop", "place": "host path /srv/git", "workload": "deployment/forge", "reason": reason}
    status = {"volumeBackups": {"unprotected": [data | {"isOnHost": True, "applications": ["forge"]}]}}
    with pytest.raises(Failure, match="incomplete") if reason == "Unsupported" else nullcontext():
        restored_cluster.wait_until_serving(cluster_with({"ingresses": ingresses}, status=status, **reports))
    printed = " ".join(capsys.readouterr().out.split())
    assert "not restored: host path /srv/git of deployment/forge" in printed and "complete" not in printed
    assert "serving https://blog" in printed and "serving https://forge" not in printed


@pytest.mark.parametrize("namespaces", [[], [{"metadata": {"name": "shop", "deletionTimestamp": "2027-01-01"}}]])
def test_volume_of_a_deleted_preview_is_not_awaited(slept, namespaces):
    restored_cluster.wait_until_serving(cluster_with({"namespaces": namespaces, **LOST_VOLUME}))
    assert not slept
