"""Tests that pods never run without their network policies, even after a master, kernel or agent failure."""

from __future__ import annotations

import trio
from trio.testing import MockClock

from orchestr8.api.cluster.dns_settings import DnsSettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.meta import LabelSelector, ObjectMeta, with_metadata
from orchestr8.api.network.allowed_traffic import PodPolicies, PodPolicy
from orchestr8.api.network.policy import NetworkPolicy, NetworkPolicySpec
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from tests.support.agent.world import container, pod, world


def labelled(name: str = "web", **labels: str) -> Pod:
    return with_metadata(pod(name), labels=labels)


def denies(**labels: str) -> NetworkPolicy:
    """Return a policy that denies all ingress to pods with these labels."""
    spec = NetworkPolicySpec(pod_selector=LabelSelector(match_labels=labels), policy_types=("Ingress",))
    namespace = pod().metadata.namespace
    return NetworkPolicy(metadata=ObjectMeta(name="deny", namespace=namespace), spec=spec)


def isolated(policies: PodPolicies) -> set[str]:
    return {each.pod_uid for each in policies.pods if each.ingress is not None}


async def test_pod_gets_no_network_until_its_policy_is_enforced(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.network.refuses_policies = True
        w.cluster.put(denies(app="web"))
        w.cluster.put(labelled("web", app="web"))
        w.cluster.put(labelled("free"))
        await w.cluster.until(lambda: w.cluster.ready("uid-free"))
        await w.cluster.until(lambda: "FailedCreatePodSandBox" in [reason for reason, _ in w.cluster.events])
        assert "not in effect" in dict(w.cluster.events)["FailedCreatePodSandBox"]
        assert "uid-web" not in w.network.addresses
        w.network.refuses_policies = False
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        assert isolated(w.network.policies) == {"uid-web"}


async def test_policy_is_applied_to_and_removed_from_running_pods(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(labelled("web", app="web"))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.put(denies(app="web"))
        await trio.sleep(1)
        assert isolated(w.network.policies) == {"uid-web"}
        w.cluster.remove(denies(app="web"))
        await trio.sleep(1)
        assert w.network.policies == PodPolicies()


async def test_force_deleted_pod_keeps_its_policy_until_it_stops(
    autojump_clock: MockClock,
) -> None:
    async with world() as w:
        web = with_metadata(pod("web", containers=(container(script="trap '' TERM; serve"),)), labels={"app": "web"})
        w.cluster.put(denies(app="web"))
        w.cluster.put(web)
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        w.cluster.remove(web)
        w.cluster.remove(denies(app="web"))
        await trio.sleep(2)
        assert await w.running("uid-web"), "did not test: it has ended already"
        assert isolated(w.network.policies) == {"uid-web"}
        await trio.sleep(30)
        assert w.network.policies == PodPolicies()


async def test_policies_are_restored_from_disk_without_masters(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(denies(app="web"))
        w.cluster.put(labelled("web", app="web"))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
        await trio.sleep(1)
        await w.kill_agent()
        for name in ("m1", "m2"):
            await w.stop_master(name)
        w.network.policies = PodPolicies()
        await w.start_agent()
        await trio.sleep(1)
        assert isolated(w.network.policies) == {"uid-web"}


async def test_worker_without_assignments_keeps_existing_rules(autojump_clock: MockClock) -> None:
    async with world(agent=False, masters=()) as w:
        before = w.network.policies = PodPolicies((PodPolicy("uid-web", ingress=()),))
        await w.start_agent()
        await trio.sleep(60)
        assert w.network.policies is before


async def test_dns_server_receives_the_nodes_assignments(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(Service(metadata=ObjectMeta(name="web", namespace="default")))
        dns = DnsSettings(upstreams=("10.0.0.2",))
        w.cluster.put(ClusterSettings(metadata=ObjectMeta(name="cluster"), spec=ClusterSettingsSpec(dns=dns)))
        await trio.sleep(1)
        known = w.names.known
        assert known is not None
        assert ("Service", "default", "web") in known.objects
        assert (known.settings, known.clients) == (dns, ("10.0.0.9", "10.70.1.0/24"))
        assert known.ranges == ("10.96.0.0/16", "10.70.1.0/24")
