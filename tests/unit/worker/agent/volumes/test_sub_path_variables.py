"""Tests that a subPathExpr that escapes its volume blocks the container until the variable is fixed."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import EmptyDirVolumeSource, EnvVar, EnvVarSource, ObjectFieldSelector, Volume, VolumeMount
from tests.support.agent.world import container, pod, world


@pytest.mark.parametrize(
    "where",
    [
        pytest.param("/tmp", marks=pytest.mark.conformance("VolumeSubpathEnvExpansion, subpath with absolute path")),
        pytest.param("..", marks=pytest.mark.conformance("VolumeSubpathEnvExpansion, subpath with backticks")),
    ],
)
async def test_a_container_waits_for_a_sub_path_inside_its_volume(autojump_clock: MockClock, where: str) -> None:
    """The corrected annotation takes effect at once, whatever the current backoff."""
    source = EnvVarSource(field_ref=ObjectFieldSelector(field_path="metadata.annotations['where']"))
    main = container(
        env=(EnvVar(name="WHERE", value_from=source),),
        volume_mounts=(VolumeMount(name="scratch", mount_path="/here", sub_path_expr="$(WHERE)"),),
    )
    web = pod(containers=(main,), volumes=(Volume(name="scratch", empty_dir=EmptyDirVolumeSource()),))
    async with world() as w:
        w.cluster.put(with_metadata(web, annotations={"where": where}))
        await trio.sleep(90)
        assert (w.cluster.phase("uid-web"), w.cluster.waiting("uid-web")) == ("Pending", "CreateContainerConfigError")
        w.cluster.put(with_metadata(web, annotations={"where": "inside"}))
        await trio.sleep(5)
        assert w.cluster.ready("uid-web")
