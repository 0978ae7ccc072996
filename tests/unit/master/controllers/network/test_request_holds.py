"""When the endpoints controller marks a Service whose requests the proxies hold."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.network.request_holds import (
    HOLD_SECONDS_MAX,
    HOLDS_SITES,
    UNSCHEDULED_SECONDS_MAX,
    dependent_holds,
    held_services,
)
from orchestr8.api.network.service import EndpointSlice, Service, ServicePort, ServiceSpec
from orchestr8.api.pods.pod import Pod, Volume
from orchestr8.api.pods.status import ContainerState, ContainerStateWaiting, ContainerStatus
from orchestr8.api.pods.volumes import PersistentVolumeClaimVolumeSource
from orchestr8.api.storage.volume import BUSY
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.controllers.network import endpoints
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World, deployment, node, pod
from tests.support.volumes.objects import claim, volume

WEB = Key("Service", "default", "web")


def service():
    spec = ServiceSpec(selector={"app": "web"}, ports=(ServicePort(port=80),))
    return Service(metadata=ObjectMeta(name="web", namespace="default"), spec=spec)


def running(world, name, ready=True):
    return world.set_ready(world.put(pod(name, on="n1")), ready=ready)


@pytest.fixture
def world():
    world = World()
    world.put(Namespace(metadata=ObjectMeta(name="kube-system")))
    proxy = with_metadata(pod("proxy", on="n1", labels={PROXY_LABEL: "proxy"}), namespace="kube-system")
    for each in (node("n1"), service(), deployment(1)):
        world.put(each)
    world.set_ready(world.put(proxy))
    running(world, "old")
    assert not is_held(world)
    return world


def is_held(world):
    world.step(endpoints.decide, WEB)
    return bool(held_services(world.list(EndpointSlice)))


def delete_old_pod(world):
    world.put(with_metadata(world.get(Pod, "old"), deletion_timestamp=world.now.wall))


def scale_to_zero(world):
    world.change(world.get(Deployment, "web"), spec={"replicas": 0})


def test_service_is_held_from_the_deletion_until_the_next_pod_is_ready(world):
    delete_old_pod(world)
    assert is_held(world)
    world.remove(world.get(Pod, "old"))
    assert is_held(world)
    new = running(world, "new", ready=False)
    assert is_held(world)
    world.set_ready(new)
    assert not is_held(world)


def test_service_is_held_when_its_node_fails(world):
    world.put(replace(world.get(Node, "n1", ""), status=node("n1", "Unknown").status))
    world.set_ready(world.get(Pod, "old"), ready=False)
    assert is_held(world)


@pytest.mark.parametrize("reason", ["crash", "scaled to zero", "wrong selector", "another replica", "no proxy"])
def test_service_is_not_held(world, reason):
    if reason == "crash":
        world.set_ready(world.get(Pod, "old"), ready=False)
    elif reason == "wrong selector":
        world.change(world.get(Service, "web"), spec={"selector": {"app": "typo"}})
    else:
        delete_old_pod(world)
    if reason == "scaled to zero":
        scale_to_zero(world)
    elif reason == "another replica":
        running(world, "other")
    elif reason == "no proxy":
        world.remove(world.get(Pod, "proxy", "kube-system"))
    assert not is_held(world)


@pytest.mark.parametrize("reason", ["timeout", "scaled to zero", "CrashLoopBackOff", "ImagePullBackOff"])
def test_hold_ends_and_does_not_begin_again(world, reason):
    delete_old_pod(world)
    assert world.step(endpoints.decide, WEB).wake_at is not None
    if reason == "timeout":
        world.seconds += HOLD_SECONDS_MAX
    elif reason == "scaled to zero":
        scale_to_zero(world)
    else:
        waiting = ContainerStatus(name="web", state=ContainerState(waiting=ContainerStateWaiting(reason=reason)))
        world.change(running(world, "new", ready=False), status={"container_statuses": (waiting,)})
    assert not is_held(world)
    running(world, "next", ready=False)
    assert not is_held(world)


def add_site(world, app="site"):
    """Add an Ingress for the Service ``site``, which makes ``web`` a Service that the site may depend on."""
    backend = b'{"service": {"name": "site", "port": {"number": 80}}}'
    meta = b'{"name": "site", "namespace": "default"}'
    world.put(codec.decode("Ingress", b'{"metadata": %b, "spec": {"defaultBackend": %b}}' % (meta, backend)))
    world.put(replace(with_metadata(service(), name="site"), spec=replace(service().spec, selector={"app": app})))


def are_sites_held(world):
    is_held(world)
    return bool(dependent_holds(world.list(EndpointSlice)))


@pytest.mark.parametrize("cluster_ip", ["10.96.0.9", "None"])
def test_sites_are_held_while_another_service_of_their_namespace_is_replaced(world, cluster_ip):
    add_site(world)
    world.change(world.get(Service, "web"), spec={"cluster_ip": cluster_ip})
    delete_old_pod(world)
    assert are_sites_held(world)
    world.remove(world.get(Pod, "old"))
    assert are_sites_held(world)
    running(world, "new")
    assert not are_sites_held(world) and not is_held(world)


@pytest.mark.parametrize("reason", ["no site", "the same pods", "opted out"])
def test_sites_are_not_held_for_a_service_that_they_do_not_depend_on(world, reason):
    if reason != "no site":
        add_site(world, app="web" if reason == "the same pods" else "site")
    if reason == "opted out":
        world.put(with_metadata(world.get(Service, "web"), annotations={HOLDS_SITES: "false"}))
    delete_old_pod(world)
    assert is_held(world) and not are_sites_held(world)


@pytest.mark.parametrize("is_cordoned", [False, True])
def test_sites_are_not_held_for_a_pod_whose_only_volume_is_on_a_drained_node(world, is_cordoned):
    add_site(world)
    world.put(volume("data", on="n1"))
    world.put(claim(volume="data"))
    source = PersistentVolumeClaimVolumeSource(claim_name="data")
    world.change(world.get(Pod, "old"), spec={"volumes": (Volume(name="data", persistent_volume_claim=source),)})
    world.change(world.get(Node, "n1", ""), spec={"unschedulable": is_cordoned})
    delete_old_pod(world)
    assert are_sites_held(world) != is_cordoned


def test_sites_are_released_if_the_new_pod_fits_nowhere_after_the_old_one_is_gone(world):
    add_site(world)
    delete_old_pod(world)
    new = world.put(pod("new"))
    assert are_sites_held(world)
    world.seconds += 2 * UNSCHEDULED_SECONDS_MAX
    world.remove(world.get(Pod, "old"))
    assert are_sites_held(world)
    world.seconds += UNSCHEDULED_SECONDS_MAX
    assert not are_sites_held(world)
    world.change(new, spec={"node_name": "n1"})
    assert not are_sites_held(world)


@pytest.mark.parametrize("is_cordoned", [False, True])
def test_sites_are_held_up_to_the_time_limit_while_the_new_pod_waits_for_a_locked_volume(world, is_cordoned):
    add_site(world)
    world.put(with_metadata(volume("data", on="n1"), annotations={BUSY: "2999-01-01T00:00:00+00:00 move-to-n2-1"}))
    world.put(claim(volume="data"))
    world.change(world.get(Node, "n1", ""), spec={"unschedulable": is_cordoned})
    volumes = (Volume(name="data", persistent_volume_claim=PersistentVolumeClaimVolumeSource(claim_name="data")),)
    for each in (world.get(Pod, "old"), world.put(pod("new"))):
        world.change(each, spec={"volumes": volumes})
    delete_old_pod(world)
    assert are_sites_held(world)
    world.remove(world.get(Pod, "old"))
    assert are_sites_held(world)
    world.seconds += HOLD_SECONDS_MAX - 1
    assert are_sites_held(world)
    world.seconds += 1
    assert not are_sites_held(world)


def test_site_whose_probe_fails_without_its_database_stays_held_within_the_same_time_limit(world):
    def is_site_held():
        world.step(endpoints.decide, Key("Service", "default", "site"))
        return ("default", "site") in held_services(world.list(EndpointSlice))

    add_site(world)
    site = world.set_ready(world.put(pod("site", on="n1", labels={"app": "site"})))
    assert not is_site_held()
    delete_old_pod(world)
    assert are_sites_held(world)
    world.seconds += HOLD_SECONDS_MAX / 2
    world.set_ready(site, ready=False)
    assert is_site_held()
    running(world, "new")
    assert not are_sites_held(world) and is_site_held()
    world.seconds += HOLD_SECONDS_MAX / 2
    assert not is_site_held()
