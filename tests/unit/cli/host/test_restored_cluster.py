"""Tests of the wait for a restored cluster."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from orchestr8.api.storage.volume import RESTORE_PENDING
from orchestr8.cli.failures import Failure
from orchestr8.cli.host import restored_cluster

DATABASE = {"kind": "Deployment", "metadata": {"namespace": "shop", "name": "db"}, "spec": {"replicas": 1}}
POD = {"metadata": {"namespace": "shop"}, "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}}
VOLUME = {
    "metadata": {"name": "pv", "annotations": {RESTORE_PENDING: "latest"}},
    "spec": {"claimRef": {"namespace": "shop", "name": "data"}},
}


@pytest.mark.parametrize(
    ("objects", "cause", "seconds"),
    [
        ({"deployments": [DATABASE]}, "has no ready pod", 300),
        ({"deployments": [DATABASE], "pods": [POD]}, "orchestr8 why pvc/data -n shop", 30),
        ({"persistentvolumes": [VOLUME], "events": [{"message": "no backup"}]}, "cannot be restored: no backup", 30),
    ],
)
def test_wait_ends_early_if_only_the_user_can_help(monkeypatch, objects, cause, seconds):
    slept = []
    monkeypatch.setattr(restored_cluster, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    monkeypatch.setattr(restored_cluster, "print_reported_problems", lambda status: None)
    cluster = SimpleNamespace(
        find=str,
        list=lambda plural, namespace, **query: objects.get(plural, ()),
        api=SimpleNamespace(get=lambda path: {}),
    )
    with pytest.raises(Failure, match=cause):
        restored_cluster.wait_until_serving(cluster)
    assert sum(slept) == seconds
