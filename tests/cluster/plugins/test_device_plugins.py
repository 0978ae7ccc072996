"""Tests of device plugins and DRA plugins, from registration into a real container."""

from __future__ import annotations

import pytest

from tests.cluster.api import NODES, is_live, until
from tests.cluster.manifests import container, pod
from tests.cluster.plugins.drivers import Driver, restart_worker, wait_for_text
from tests.cluster.volumes.objects import ended, gone, inside, runs
from tests.support.scheduler.devices import exactly, manifest

CARD = "example.com/card"
# Podman 4 gives the variables from CDI files only to the main process, not to commands of `exec`.
MAIN_ENVIRONMENT = "export $(xargs -0 </proc/1/environ); "
STAYS = [{"operator": "Exists"}]


@pytest.fixture
def plugin(cluster, tmp_path):
    with Driver(cluster.lab["w1"], "device_driver", tmp_path) as running:
        yield running


def offers(cluster, capacity, allocatable):
    until(
        f"{allocatable} of {capacity} cards are allocatable",
        lambda: [cluster.api.get(f"{NODES}/w1")["status"][each].get(CARD) for each in ("capacity", "allocatable")],
        holds=lambda amounts: amounts == [capacity, allocatable],
    )


def with_card(name):
    return pod(name, container(resources={"limits": {CARD: 1}}), tolerations=STAYS)


def test_assignments_survive_restarts_and_pods_wait_for_their_plugin_after_a_reboot(cluster, here, plugin):
    offers(cluster, "3", "3")
    here.create(with_card("one"))
    runs(here, "one")
    script = (
        MAIN_ENVIRONMENT
        + "exec 3<>/dev/card && test -s /library && echo $CARDS $BY_ANNOTATION $BY_NAME $(id -G | grep -o 4242)"
    )
    assert inside(cluster, here, "one", script) == "c yes yes 4242"
    assert plugin.calls("PreStartContainer") == [{"method": "PreStartContainer", "ids": ["c"]}]
    (plugin.directory / "broken-b").touch()
    offers(cluster, "3", "2")
    plugin.pause_at("after-Allocate")
    here.create(with_card("two"))
    plugin.wait_paused()
    restart_worker(cluster)
    runs(here, "two")
    assert inside(cluster, here, "two", "echo $CARDS") == "a"
    ended(here, "one")
    plugin.kill()
    offers(cluster, "3", "0")
    wait_for_text(cluster, f"the device plugin for {CARD} is unavailable", "status")
    cluster.lab["w1"].power_off()
    cluster.lab["w1"].boot()
    cluster.start_worker("w1")
    wait_for_text(cluster, "it has not registered since the worker started", "why", "pod/two")
    plugin.start()
    here.pod_when(
        "two", "has restarted", lambda each: is_live(each) and each["status"]["containerStatuses"][0]["restartCount"]
    )
    assert inside(cluster, here, "two", script) == "a yes yes 4242"
    until(
        "the problem has ended",
        lambda: cluster.api.get(f"{NODES}/w1"),
        holds=lambda node: "DriverProblem" not in str(node),
    )
    ended(here, "two")


def test_claim_is_prepared_once_and_unprepared_after_its_last_pod(cluster, here, plugin):
    pool = {"name": "w1", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "dra.example.com", "nodeName": "w1", "pool": pool, "devices": [{"name": "only"}]}
    cluster.api.request("POST", "/apis/resource.k8s.io/v1/resourceslices", {"metadata": {"name": "w1"}, "spec": spec})
    spec = {"selectors": [{"cel": {"expression": 'device.driver == "dra.example.com"'}}]}
    cluster.api.request("POST", "/apis/resource.k8s.io/v1/deviceclasses", {"metadata": {"name": "dra"}, "spec": spec})
    here.create(manifest("ResourceClaim", "shared", {"devices": {"requests": [exactly("r", "dra")]}}))
    claims = [{"name": "device", "resourceClaimName": "shared"}]
    here.create(
        pod("uses", container(resources={"claims": [{"name": "device"}]}), resourceClaims=claims, tolerations=STAYS)
    )
    runs(here, "uses")
    assert inside(cluster, here, "uses", MAIN_ENVIRONMENT + "echo $CLAIMED") == "yes"
    restart_worker(cluster)
    here.create(pod("only-holds", resourceClaims=claims, tolerations=STAYS))
    runs(here, "only-holds")
    assert inside(cluster, here, "only-holds", MAIN_ENVIRONMENT + "echo ${CLAIMED:-no}") == "no"
    ended(here, "uses")
    assert (len(plugin.calls("NodePrepareResources")), plugin.calls("NodeUnprepareResources")) == (1, [])
    plugin.pause_at("before-NodeUnprepareResources")
    here.delete("Pod", "only-holds")
    plugin.wait_paused()
    restart_worker(cluster)
    gone(here, "Pod", "only-holds")
    assert len(plugin.calls("NodeUnprepareResources")) == 2
