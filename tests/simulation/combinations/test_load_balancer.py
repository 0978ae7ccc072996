"""A model of a load balancer watches reboots and the replacement of proxies. The lab has the test with HAProxy."""

from __future__ import annotations

from collections import defaultdict

import trio

from orchestr8.api.cluster.ingress_settings import TEMPLATE_ANNOTATION
from orchestr8.api.cluster.node import Node
from orchestr8.master.ingress.classic.controller import node_routes
from tests.simulation.combinations.actions import add_balancer


async def balance(owner):
    """Change a node's state after 30 s, as three checks do. Fail if the rotation is empty or has a stopped proxy."""
    rotation, results = {"w1", "w2"}, defaultdict(list)
    while True:
        view = owner.cluster.view
        ready = {pod.spec.node_name for pod in owner.cluster.pods("ingress-", "kube-system") if pod.is_ready}
        serving = {name for name in ready if owner.world.workers[name].running}
        assert rotation and rotation <= serving
        for node in view.list(Node):
            name = node.metadata.name
            results[name].append(name in serving and node.internal_addresses[0] not in node_routes(view).stopping)
            if len(recent := set(results[name][-30:])) == 1:
                (rotation.add if True in recent else rotation.discard)(name)
        await trio.sleep(1)


def test_the_balancer_always_has_a_node_and_never_a_stopped_one(perform):
    async def story(owner):
        def proxies():
            return {pod.metadata.uid for pod in owner.cluster.pods("ingress-", "kube-system") if pod.is_ready}

        await add_balancer(owner)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(balance, owner)
            await owner.cluster.run("drain w1 w2 --reboot")
            old = proxies()
            await owner.cluster.run(f"annotate -n kube-system pods --all --overwrite {TEMPLATE_ANNOTATION}=old")
            assert await owner.wait_until(lambda: len(proxies() - old) == 2, seconds=300)
            nursery.cancel_scope.cancel()

    perform(story)
