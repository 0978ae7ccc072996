"""Tests of static pods: parsing their files, their identity, and running them without a master."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.node import static_pods
from orchestr8.worker.agent.node.static_pods import parse_static_pods
from tests.support.agent import world


def manifest(name: str = "web", container: Any = None, **spec: Any) -> bytes:
    containers = [{"name": "main", "image": "web:1", **(container or {})}]
    document = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {"containers": containers, **spec},
    }
    return json.dumps(document).encode()


def test_uid_depends_on_manifest_content_and_node() -> None:
    as_yaml = (
        b"# ours\nkind: Pod\napiVersion: v1\nspec: {containers: [{image: 'web:1', name: main}]}\nmetadata: {name: web}"
    )
    ((uid, pod),) = parse_static_pods({"a.json": manifest()}, "w1")[0].items()
    assert (pod.metadata.namespace, pod.metadata.name, pod.spec.node_name) == ("default", "web-w1", "w1")
    assert uid in parse_static_pods({"b.yaml": as_yaml}, "w1")[0]
    assert uid not in parse_static_pods({"a.json": manifest()}, "w2")[0]
    assert uid not in parse_static_pods({"a.json": manifest(container={"image": "web:2"})}, "w1")[0]


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"", "one object"),
        (b"\xff", "not valid YAML"),
        (b"a: [", "not valid YAML"),
        (b"#" * 70_000, "larger than"),
        (manifest("a") + b"\n---\n" + manifest("b"), "one object"),
        (manifest(""), "metadata.name"),
        (manifest("web", hostNetwork=True), "an earlier file"),
        (manifest("b", containers=[]), "spec.containers"),
        (manifest("b", containers=7), "containers"),
        (manifest("b", serviceAccountName="admin"), "spec.serviceAccountName"),
        (manifest("b", {"envFrom": [{"secretRef": {"name": "s"}}]}), "envFrom"),
        (manifest("b", {"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]}), "env"),
        (manifest("b", volumes=[{"name": "v", "configMap": {"name": "c"}}]), "spec.volumes"),
        (
            manifest("b", volumes=[{"name": "v", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]),
            "spec",
        ),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_invalid_file_is_reported_and_others_still_load(data: bytes, words: str) -> None:
    pods, problems = parse_static_pods({"a.yaml": manifest(), "b.yaml": data}, "w1")
    assert [pod.metadata.name for pod in pods.values()] == ["web-w1"]
    assert problems.keys() == {"b.yaml"} and words in problems["b.yaml"]


async def test_static_pod_starts_and_stops_without_masters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(world, "AgentSettings", partial(AgentSettings, static_pod_dir=str(tmp_path)))
    monkeypatch.setattr(static_pods, "_POLL_SECONDS", 0.05)
    data = manifest(container={"image": world.IMAGE, "command": list(world.container().command)})
    (uid,) = parse_static_pods({"web.json": data}, "w1")[0]

    async def until_running(count: int) -> None:
        with trio.fail_after(30):
            while len(await w.running(uid)) != count:  # noqa: ASYNC110 - no reports without a master
                await trio.sleep(0.05)

    async with world.world() as w:
        w.cluster.put(world.pod("other"))
        await w.cluster.until(lambda: w.cluster.ready("uid-other"))
        for name in ("m1", "m2"):
            await w.stop_master(name)
        await trio.Path(tmp_path / ".web.json.swp").write_bytes(manifest("hidden"))
        await trio.Path(tmp_path / "web.json").write_bytes(data)
        await until_running(1)
        assert len(await w.runtime.list_sandboxes()) == 2
        await trio.Path(tmp_path / "web.json").unlink()
        await until_running(0)
