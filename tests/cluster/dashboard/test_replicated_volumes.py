"""Tests of replicated volumes in the dashboard, with a PersistentVolume whose state the test sets."""

from __future__ import annotations

import json
import re

import pytest
from playwright.sync_api import expect

from orchestr8.api.storage.volume import DISK_PROVISIONER, PROVISIONED_BY
from tests.cluster.api import NODES, until
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import button, row, submit
from tests.cluster.manifests import container, deployment, pod
from tests.cluster.volumes.objects import gone, mount, of_claim
from tests.support.volumes import objects
from tests.support.volumes.replicated_states import frozen_in_state

VOLUMES = "/api/v1/persistentvolumes"
MERGE = "application/merge-patch+json"
ROUTE = "**/orchestr8/v1/volumes/shop/copies/"


def _set_state(api, state, **status):
    values = dict(frozen_in_state(objects.volume("copies"), state, "copies-a copies-b", **status).metadata.annotations)
    api.request("PATCH", f"{VOLUMES}/copies", {"metadata": {"annotations": values}}, media_type=MERGE)


@pytest.fixture
def api(cluster, shop):
    """Create a Deployment without replicas and its bound claim, and yield the administrator's client."""
    size, modes = {"storage": "1Gi"}, ["ReadWriteOnce"]
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["copies-gone"]}]}
    spec = {
        "capacity": size,
        "accessModes": modes,
        "storageClassName": "disk",
        "local": {"path": "/volumes/copies", "fsType": "btrfs"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    metadata = {"name": "copies", "annotations": {PROVISIONED_BY: DISK_PROVISIONER}}
    cluster.api.request("POST", VOLUMES, {"metadata": metadata, "spec": spec})
    wanted = {"accessModes": modes, "storageClassName": "disk", "resources": {"requests": size}, "volumeName": "copies"}
    main = container(volumeMounts=[mount("copies", "/data")])
    shop.create(
        {"kind": "PersistentVolumeClaim", "metadata": {"name": "copies"}, "spec": wanted},
        deployment("copies", replicas=0, containers=[main], volumes=[of_claim("copies")]),
    )
    cluster.cli("wait", "--for=jsonpath={.status.phase}=Bound", "pvc/copies", "-n", shop.name)
    yield cluster.api
    shop.delete("Deployment", "copies")
    shop.delete("PersistentVolumeClaim", "copies")
    cluster.api.request("DELETE", f"{VOLUMES}/copies")
    # Finalizers delay both deletions, and the next test uses the same names.
    gone(shop, "PersistentVolumeClaim", "copies")
    until(
        "the volume is gone",
        lambda: [each["metadata"]["name"] for each in cluster.api.items(VOLUMES)],
        holds=lambda names: "copies" not in names,
    )


def _answer(tab, verb, plan):
    """Answer a route in place of the master, whose nodes have no DRBD. Return the list of request bodies."""
    bodies = []

    def answer(route):
        bodies.append(route.request.post_data_json)
        route.fulfill(body=json.dumps({"result": plan}) + "\n")

    tab.page.route(ROUTE + verb, answer)
    return bodies


def test_volume_is_protected_shows_its_copies_and_is_unprotected(api, visit):
    tab = visit("admin", "workloads/shop/deployment/copies")
    volume, dialog = row(tab, "Volumes", "Claim copies"), tab.page.get_by_role("dialog")
    button(volume, "Protect").click()
    expect(dialog).to_contain_text(re.compile("Nothing was changed: .*copies-gone"))
    button(dialog, "Close").click()

    plan = {"node": "copies-a", "secondary": "copies-b", "pods": ["db-0"], "warnings": [HOSTILE]}
    bodies = _answer(tab, "protect", plan)
    button(volume, "Protect").click()
    expect(dialog).to_contain_text(re.compile("second copy on node copies-b.*will restart: db-0", re.DOTALL))
    expect(dialog).to_contain_text(f"Warning: {HOSTILE_SHOWN}")
    submit(tab, "Protect")
    assert bodies == [{"dryRun": True}, {"wait": False}]

    _set_state(api, "Rebuilding", percent=41, message=HOSTILE)
    expect(volume).to_contain_text(f"Rebuilding41 %copies-a (primary), copies-b (not current){HOSTILE_SHOWN}")
    tab.check_accessibility()

    tab.go("storage?namespace=shop")
    expect(row(tab, "Claims", "copies-a")).to_contain_text("Rebuilding41 %")
    tab.check_accessibility()
    _set_state(api, "Protected")
    expect(row(tab, "Volumes", "shop/copies")).to_contain_text("Protectedcopies-a (primary), copies-b/volumes")

    bodies = _answer(tab, "unprotect", {"node": "copies-a", "secondary": "copies-b"})
    button(row(tab, "Backups", "shop/copies"), "Unprotect").click()
    expect(dialog).to_contain_text("The copy on node copies-b will be moved to the trash.")
    submit(tab, "Unprotect")
    assert bodies == [{"dryRun": True}, {}]


@pytest.mark.parametrize("is_skipped", [False, True])
def test_drain_waits_until_the_volume_is_protected(api, shop, visit, is_skipped):
    _set_state(api, "Rebuilding", percent=41)
    api.request("POST", NODES, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "copies-a"}})
    try:
        stays = [{"operator": "Exists"}]
        spec = {"tolerations": stays, "terminationGracePeriodSeconds": 0, "volumes": [of_claim("copies")]}
        shop.create(pod("copies", nodeName="copies-a", **spec))
        status = f"/api/v1/namespaces/{shop.name}/pods/copies/status"
        api.request("PATCH", status, {"status": {"phase": "Running"}}, media_type=MERGE)
        tab = visit("admin", "nodes/copies-a")
        dialog, main = tab.page.get_by_role("dialog"), tab.page.locator("main")
        button(main, "Drain").click()
        dialog.get_by_role("checkbox", name="without a controller").check()
        button(dialog, "Drain").click()
        expect(main).to_contain_text("waiting until volume shop/copies is Protected")
        _set_state(api, "Rebuilding", percent=99)
        expect(main).to_contain_text("Rebuilding (99%)")
        assert len(shop.pods("copies")) == 1
        if is_skipped:
            tab.check_accessibility()
            button(main, "Drain without waiting").click()
        else:
            _set_state(api, "Protected")
        expect(main).to_contain_text("The node is drained")
        assert not shop.pods("copies")
    finally:
        api.request("DELETE", f"{NODES}/copies-a")
