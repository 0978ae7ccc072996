"""Tests of devices: from node settings and CDI files, through the scheduler, into the container."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import container, pod
from tests.cluster.pods.helpers import has_ended, output
from tests.cluster.space import Object, Space
from tests.support.scheduler.devices import exactly, manifest

SETTINGS = '[worker.devices]\n"example.com/fuse" = ["/dev/fuse=2"]\n'
GADGETS = {
    "cdiVersion": "0.5.0",
    "kind": "example.com/gadget",
    "devices": [
        {
            "name": name,
            "containerEdits": {
                "env": [f"GADGET={name}"],
                "deviceNodes": [{"path": "/dev/gadget", "hostPath": "/dev/null"}],
            },
        }
        for name in ("one", "two")
    ],
}


@pytest.fixture(scope="module", autouse=True)
def devices(shared_cluster: Cluster) -> Iterator[None]:
    """Make the second worker offer two shares of a device file and two CDI devices during this module."""
    host = shared_cluster.workers[1]
    host.write("/etc/orchestr8/worker.d/50-devices.toml", SETTINGS)
    host.write("/etc/cdi/gadgets.json", json.dumps(GADGETS))
    restart(shared_cluster)
    yield
    host.write("/etc/orchestr8/worker.d/50-devices.toml", "")
    host.run(["rm", "/etc/cdi/gadgets.json"])
    restart(shared_cluster)


def restart(cluster: Cluster) -> None:
    name = cluster.workers[1].name
    cluster.kill(name, "worker")
    cluster.start_worker(name)
    cluster.wait_nodes()


def offered(cluster: Cluster, **wanted: str) -> None:
    """Wait until the node reports these amounts as both capacity and allocatable."""
    names = {"fuse": "example.com/fuse", "gadget": "example.com/gadget"}
    until(
        f"the node offers {wanted}",
        lambda: cluster.api.get(f"{NODES}/{cluster.workers[1].name}")["status"],
        holds=lambda status: all(
            status[part].get(names[name]) == count
            for part in ("capacity", "allocatable")
            for name, count in wanted.items()
        ),
        seconds=30,
    )


def asks(script: str, **counts: int) -> dict[str, Any]:
    return container(script, resources={"limits": {f"example.com/{name}": count for name, count in counts.items()}})


def test_pod_gets_the_requested_device_file_and_cdi_device(cluster: Cluster, here: Space) -> None:
    offered(cluster, fuse="2", gadget="2")
    script = "ls -l /dev/fuse /dev/gadget; exec 3<>/dev/fuse && echo opened; echo gadget $GADGET"
    here.create(pod("with-devices", asks(script, fuse=1, gadget=1), restartPolicy="Never"))
    text = output(cluster, here, "with-devices")
    assert "10, 229" in text and "1,   3" in text and "opened" in text
    assert text.splitlines()[-1] in ("gadget one", "gadget two")
    here.create(pod("without", container("ls /dev"), restartPolicy="Never"))
    assert "fuse" not in output(cluster, here, "without").split()


def test_the_scheduler_counts_devices_and_a_pod_waits_for_one(cluster: Cluster, here: Space) -> None:
    offered(cluster, gadget="2")
    here.create(pod("has-both", asks("sleep 60", gadget=2)))
    here.pod_when("has-both", "runs", lambda pod: pod["status"].get("phase") == "Running")
    here.create(pod("waits", asks("echo gadget $GADGET", gadget=1), restartPolicy="Never"))

    def lacks_gadgets(pod: Object) -> bool:
        conditions = pod["status"].get("conditions", [])
        return any("Insufficient example.com/gadget" in (each.get("message") or "") for each in conditions)

    here.pod_when("waits", "reports why it is unschedulable", lacks_gadgets)
    here.delete("Pod", "has-both", gracePeriodSeconds=0)
    here.pod_when("waits", "has finished", has_ended)


def test_resource_claim_adds_the_selected_device_to_its_container(cluster: Cluster, here: Space) -> None:
    offered(cluster, gadget="2")
    first = exactly("r", "gadget.example.com", 'device.attributes["devices.orchestr8.io"].id == "one"')
    here.create(manifest("ResourceClaimTemplate", "first", {"spec": {"devices": {"requests": [first]}}}))

    def claiming(name: str, *containers: dict[str, Any]) -> Object:
        uses = [{"name": "gadget", "resourceClaimTemplateName": "first"}]
        return pod(name, *containers, resourceClaims=uses, restartPolicy="Never")

    uses_claim = {"claims": [{"name": "gadget"}]}
    holds = container("test -c /dev/gadget && sleep 600", resources=uses_claim)
    here.create(claiming("holds", holds, {**container("test ! -e /dev/gadget && sleep 600"), "name": "without"}))
    (claim,) = here.pod_when("holds", "runs", is_live)["status"]["resourceClaimStatuses"]
    (result,) = here.get("ResourceClaim", claim["resourceClaimName"])["status"]["allocation"]["devices"]["results"]
    assert (result["driver"], result["pool"]) == ("devices.orchestr8.io", cluster.workers[1].name)
    here.create(claiming("next", container("ls -l /dev/gadget; echo gadget $GADGET", resources=uses_claim)))
    here.pod_when(
        "next", "reports why it is unschedulable", lambda pod: "cannot allocate all claims" in str(pod["status"])
    )
    here.create(pod("counts", asks("echo gadget $GADGET", gadget=1), restartPolicy="Never"))
    assert output(cluster, here, "counts").splitlines() == ["gadget two"]
    assert is_live(here.get("Pod", "holds"))
    here.delete("Pod", "holds", gracePeriodSeconds=1)
    text = output(cluster, here, "next")
    assert "1,   3" in text and text.splitlines()[-1] == "gadget one"
    until("the claims of both are gone", lambda: here.objects("ResourceClaim"), holds=lambda claims: not claims)
