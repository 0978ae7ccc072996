"""Smoke test of one restricted pod behind a Service on each of the other supported platforms."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.support.vm.platforms import PLATFORMS
from tests.vm.cluster import RESTRICTED, Cluster, installed
from tests.vm.qemu import until


@pytest.fixture(params=PLATFORMS)
def platform(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with installed(*PLATFORMS[request.param]) as cluster:
        yield cluster


def test_a_restricted_pod_answers_behind_a_service(platform: Cluster) -> None:
    example = platform.vm.run("orchestr8 example")
    created = platform.kubectl("create", "--dry-run=client", "--validate=false", "-o", "json", "-f", "-", input=example)
    deployment, service = json.loads("[" + created.replace("}\n{", "},{") + "]")
    deployment["spec"]["replicas"] = 1
    resources = {"requests": {"cpu": "500m"}, "limits": {"memory": "128Mi"}}
    deployment["spec"]["template"]["spec"]["containers"][0] |= {"securityContext": RESTRICTED, "resources": resources}
    platform.apply(deployment, service)

    (pod,) = platform.ready_pods("web", 1)
    name = pod["metadata"]["name"]
    until("the Service answers", lambda: platform.get(30080)[0] == 200)
    assert platform.get(30080)[1].startswith(f"Hello from pod {name}")

    # These depend on the versions of AppArmor, Podman and crun.
    script = "read label </proc/self/attr/current; echo $label; : >/dev/shm/file && kill -CONT 1 && echo allowed"
    label, result = platform.kubectl("exec", name, "--", "sh", "-c", script).splitlines()
    assert "orchestr8-default" in label and result == "allowed"
    scope = platform.cgroup_of(pod)
    assert scope.startswith("/sys/fs/cgroup/o8pods.slice/libpod-")
    assert platform.vm.run(f"systemctl daemon-reload; cat {scope}/cpu.weight {scope}/pids.max").split() == ["20", "max"]
