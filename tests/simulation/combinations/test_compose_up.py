"""`compose up` on a project that `deploy` has released."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.workloads.replicas import Deployment
from tests.simulation.combinations import images
from tests.simulation.combinations.actions import ACTIONS, Action
from tests.simulation.combinations.descriptions import compose_file
from tests.simulation.combinations.programs import HEALTH_COMMAND
from tests.simulation.combinations.run import check
from tests.simulation.combinations.scenario import Scenario


@pytest.mark.parametrize("is_built", [False, True])
def test_up_keeps_probes_and_rolling_updates_and_leaves_port_80_to_the_proxy(monkeypatch, is_built):
    async def story(owner):
        async def specs():
            return [each["spec"] for each in json.loads(await cluster.run("get deploy,svc -o json"))["items"]]

        cluster, version = owner.cluster, owner.images.new_version("wiki")
        image = "" if is_built else owner.images.publish(version)
        text = compose_file(owner.site("wiki"), image, ports=[f"80:{images.PORT}"])
        directory = owner.images.check_out(version, {"Dockerfile": images.dockerfile(version), "compose.yaml": text})
        await cluster.run(f"deploy {directory} --name wiki -n default")
        before, spec = await specs(), cluster.view.get(Deployment, "default", "wiki").spec
        assert spec.strategy.type == "RollingUpdate"
        assert (spec.template.spec.containers[0].readiness_probe.tcp_socket is None) == is_built
        for _ in range(2):
            await cluster.run(f"compose -p wiki -f {directory}/compose.yaml up -n default")
            assert await specs() == before

    details = replace(images._DETAILS, health_check=ImageHealthCheck(command=(HEALTH_COMMAND,)))
    monkeypatch.setattr(images, "_DETAILS", details)
    monkeypatch.setitem(ACTIONS, "story", Action(story, (), 0, (), is_crash=False))
    check(Scenario.parse("seed=1 copy=2 wiki=command; 0s story"))
